//! Provides seeded random choices, which are the same on every machine for a given seed.

/// A linear congruential generator (Knuth's MMIX) that uses only the upper bits of its state.
pub struct Random(pub u64);

impl Random {
    /// Returns a number in `0..n`.
    pub fn below(&mut self, n: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % n
    }

    /// Returns an index in `0..n`.
    pub fn index(&mut self, n: usize) -> usize {
        self.below(n as u64) as usize
    }

    /// Returns a number between the two bounds, inclusive.
    pub fn between(&mut self, min: usize, max: usize) -> usize {
        min + self.index(max - min + 1)
    }

    /// Returns true with a probability of 1/`n`.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// Returns a random element, or `None` if the slice is empty. The generator advances in both
    /// cases.
    pub fn try_choose<T: Clone>(&mut self, from: &[T]) -> Option<T> {
        let at = self.index(from.len().max(1));
        from.get(at).cloned()
    }

    /// Returns a random element of a non-empty slice.
    pub fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }
}
