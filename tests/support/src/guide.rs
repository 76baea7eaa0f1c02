//! Reads the commands of a guide, and compares their real output with what the guide shows.

use crate::programs::repo;

/// The fenced blocks of a page of the manual, each with its language.
pub struct Guide {
    path: String,
    blocks: Vec<(String, String)>,
}

impl Guide {
    /// Reads a page by its path in the repository.
    pub fn read(path: &str) -> Self {
        let text = std::fs::read_to_string(repo().join(path)).unwrap();
        let blocks = text.split("```").skip(1).step_by(2).map(|block| {
            let (language, content) = block.split_once('\n').unwrap();
            (language.to_owned(), content.to_owned())
        });
        Self {
            path: path.to_owned(),
            blocks: blocks.collect(),
        }
    }

    /// Returns the first command or configuration that contains these words.
    pub fn block(&self, words: &str) -> String {
        self.blocks[self.position(words)].1.clone()
    }

    /// Asserts that the block after the command with these words is its output. `…` stands for any text, and the amount of
    /// white space is ignored.
    #[track_caller]
    pub fn assert_shows(&self, words: &str, output: &str) {
        let (language, shown) = &self.blocks[self.position(words) + 1];
        assert_eq!(
            language, "text",
            "{} shows no output for {words}",
            self.path
        );
        assert!(
            is_abridged(shown, output),
            "{} shows for {words}:\n{shown}\nThe real output is:\n{output}",
            self.path
        );
    }

    fn position(&self, words: &str) -> usize {
        let mut blocks = self.blocks.iter();
        let found = blocks.position(|(language, text)| language != "text" && text.contains(words));
        found.unwrap_or_else(|| panic!("{} has no block with {words}", self.path))
    }
}

/// Returns whether `shown` is `output` with some parts replaced by `…`.
pub fn is_abridged(shown: &str, output: &str) -> bool {
    let compact = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (shown, output) = (compact(shown), compact(output));
    let mut pieces = shown.split('…').map(str::trim);
    let Some(rest) = output.strip_prefix(pieces.next().unwrap()) else {
        return false;
    };
    let Some(last) = pieces.next_back() else {
        return rest.is_empty();
    };
    let rest = pieces.try_fold(rest, |rest, piece| Some(rest.split_once(piece)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}
