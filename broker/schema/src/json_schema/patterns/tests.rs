//! Compares both engines with the library whose syntax they share.

use fancy_regex::Regex;

use super::*;

struct Random(fastrand::Rng);

impl Random {
    fn new(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }

    fn below(&mut self, limit: usize) -> usize {
        self.0.usize(..limit)
    }

    fn one_of(&mut self, words: &'static str) -> &'static str {
        words.split(' ').nth(self.below(words.split(' ').count())).unwrap()
    }

    /// Every repeated part reads a character, because engines differ in how they repeat an empty match.
    fn pattern(&mut self, depth: usize, groups: &'static str) -> String {
        let atom = |random: &mut Self| random.one_of(r"a b é . [ab] [^a] (?:a|é) (?i:A) (?:.|\n) \p{Lu}");
        let repeat = self.one_of("? * + *? {2} {5} {0,5} {1,6} {2,7}? {5,} {1,3}");
        match self.below(if depth == 0 { 3 } else { 8 }) {
            0 => atom(self).to_owned(),
            1 => format!("{}{repeat}", atom(self)),
            2 => self.one_of(r"^ $ \b \B (?m:^) (?m:$) (?<=a) (?<!ab) (?<=é.) a b").to_owned(),
            3 | 4 => self.pattern(depth - 1, groups) + &self.pattern(depth - 1, groups),
            5 => format!("(?:{}|{})", self.pattern(depth - 1, groups), self.pattern(depth - 1, groups)),
            6 => format!("(?:{}{}){repeat}", atom(self), self.pattern(depth - 1, groups)),
            _ => format!("{}{})", self.one_of(groups), self.pattern(depth - 1, groups)),
        }
    }

    fn input(&mut self) -> String {
        (0..self.below(12)).map(|_| self.one_of("a a a a b é É \n")).collect()
    }
}

fn compare(rounds: usize, generate: fn(&mut Random) -> String) {
    let (mut random, mut matches) = (Random::new(1), 0);
    for _ in 0..rounds {
        let (text, mut patterns) = (generate(&mut random), Patterns::default());
        let (id, library) =
            (patterns.add(&text, &Cancellation::never()).unwrap(), Regex::new(&text).unwrap());
        for input in std::iter::repeat_with(|| random.input()).take(20) {
            let found = patterns.is_match(id, &input, &Cancellation::never()).unwrap();
            assert_eq!(found, library.is_match(&input).unwrap(), "{text} on {input:?}");
            matches += usize::from(found);
        }
    }
    assert!((2 * rounds..18 * rounds).contains(&matches), "{matches} matches are too one-sided");
}

#[test]
#[ignore = "slow"]
fn the_automaton_agrees_with_the_library() {
    compare(400, |it| {
        format!("{}{}{}", it.one_of("^ (?:)"), it.pattern(3, "( (?= (?!"), it.one_of("$ (?:)"))
    });
}

#[test]
fn backtracking_agrees_with_the_library() {
    compare(200, |it| format!(r"({}){}(?:\1|b$)", it.pattern(1, "(?:"), it.pattern(2, "(?> (?= (?!")));
}

#[test]
fn look_arounds_and_counters_take_linear_time() {
    for text in [r"^(?!\s*$).+x", r".{1,4096}x", r"^((?=.*$).)*x", r"(.|\n){2000,}x", r"(?<=a+)(a+)+x"] {
        let mut patterns = Patterns::default();
        let (id, cancellation) =
            (patterns.add(text, &Cancellation::never()).unwrap(), Cancellation::after_steps(20 * 50_000));
        assert!(!patterns.is_match(id, &"a".repeat(50_000), &cancellation).unwrap(), "{text}");
    }
}
