//! Finds cycles among families.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::Families;

impl Families {
    /// Returns each cycle once, as the topics along it. In a cycle, a main topic is indirectly its
    /// own member, so each topic would need a higher limit than the one before it.
    pub fn cycles(&self) -> Vec<Vec<Arc<str>>> {
        let mut cycles = Vec::new();
        let mut visited: HashSet<usize> = HashSet::new();
        for at in 0..self.families.len() {
            if visited.insert(at) {
                self.find_cycles_from(at, &mut visited, &mut cycles);
            }
        }
        cycles
    }

    /// Searches depth first along members that have families of their own; a family is entered
    /// once. It does not recurse, because a chain of families can be longer than the stack is deep.
    fn find_cycles_from(
        &self,
        start: usize,
        visited: &mut HashSet<usize>,
        cycles: &mut Vec<Vec<Arc<str>>>,
    ) {
        let successors = |at: usize| {
            let members = self
                .families
                .get(at)
                .into_iter()
                .flat_map(|family| &family.members);
            members.filter_map(|member| self.by_main.get(&member.topic).copied())
        };
        let mut path = vec![(start, successors(start))];
        let mut depths = HashMap::from([(start, 0)]);
        while let Some((at, rest)) = path.last_mut() {
            let Some(next) = rest.next() else {
                depths.remove(at);
                path.pop();
                continue;
            };
            if let Some(depth) = depths.get(&next) {
                let topics = path.iter().skip(*depth);
                let topics =
                    topics.filter_map(|(at, _)| Some(Arc::clone(&self.families.get(*at)?.main)));
                cycles.push(topics.collect());
            } else if visited.insert(next) {
                depths.insert(next, path.len());
                path.push((next, successors(next)));
            }
        }
    }
}
