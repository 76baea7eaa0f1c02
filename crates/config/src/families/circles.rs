//! Families that need each other.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::Families;

impl Families {
    /// Families that need each other: a main topic that is, at some remove, a member of itself. Each would have to take
    /// more than the other. Every circle once, as the topics along it.
    pub fn circles(&self) -> Vec<Vec<Arc<str>>> {
        let mut circles = Vec::new();
        let mut done: HashSet<usize> = HashSet::new();
        for at in 0..self.families.len() {
            if done.insert(at) {
                self.circles_from(at, &mut done, &mut circles);
            }
        }
        circles
    }

    /// Searches depth first along members that have families of their own; a family is entered once. It does not
    /// recurse, because a chain of families can be longer than the stack is deep.
    fn circles_from(
        &self,
        start: usize,
        done: &mut HashSet<usize>,
        circles: &mut Vec<Vec<Arc<str>>>,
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
                let along = path.iter().skip(*depth);
                let along =
                    along.filter_map(|(at, _)| Some(Arc::clone(&self.families.get(*at)?.main)));
                circles.push(along.collect());
            } else if done.insert(next) {
                depths.insert(next, path.len());
                path.push((next, successors(next)));
            }
        }
    }
}
