//! An ISR that spans racks keeps its records when one rack is lost. Slowness alone must not end that, because a
//! failing site often turns slow first.

/// Whether the other members of `isr` are all in one rack, and broker `id` is in another.
pub(crate) fn is_only_outside<'a>(id: i32, isr: &[i32], rack_of: impl Fn(i32) -> Option<&'a str>) -> bool {
    let Some(own) = rack_of(id) else { return false };
    let mut others = isr.iter().filter(|it| **it != id).map(|it| rack_of(*it));
    others.next().flatten().is_some_and(|first| first != own && others.all(|it| it == Some(first)))
}
