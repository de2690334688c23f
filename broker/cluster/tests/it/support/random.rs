//! Seeded random choices. Failures report the seed.

pub(crate) use storage::disk::memory::Random;

pub(crate) fn pick<'a>(random: &mut Random, from: &[&'a str]) -> &'a str {
    from[random.below(from.len() as u64) as usize]
}
