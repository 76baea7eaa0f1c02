//! Reads the commands of a guide, and compares their real output with what the guide shows.

use crate::programs::repo;

/// The fenced blocks of a page of the manual, each with its language.
pub struct Guide {
    path: String,
    text: String,
    blocks: Vec<(String, String)>,
}

/// A numbered section of a guide.
pub struct Step {
    /// Its heading, without the number.
    pub title: String,
    /// Its blocks of shell commands.
    pub commands: Vec<String>,
    text: String,
}

impl Step {
    /// Returns whether the step contains these words, wherever its lines break.
    pub fn says(&self, words: &str) -> bool {
        self.text.contains(words)
    }
}

fn blocks(text: &str) -> impl Iterator<Item = (String, String)> {
    text.split("```").skip(1).step_by(2).map(|block| {
        let (language, content) = block.split_once('\n').unwrap();
        (language.to_owned(), content.to_owned())
    })
}

impl Guide {
    /// Reads a page by its path in the repository.
    pub fn read(path: &str) -> Self {
        let text = std::fs::read_to_string(repo().join(path)).unwrap();
        Self {
            path: path.to_owned(),
            blocks: blocks(&text).collect(),
            text,
        }
    }

    /// Returns the sections whose headings are numbered, in their order.
    pub fn steps(&self) -> Vec<Step> {
        let step = |section: &str| {
            let (heading, text) = section.split_once('\n')?;
            let (number, title) = heading.trim_start_matches(['#', ' ']).split_once(". ")?;
            let commands = blocks(text).filter(|(language, _)| language == "sh");
            number.parse::<u8>().is_ok().then(|| Step {
                title: title.to_owned(),
                commands: commands.map(|(_, script)| script).collect(),
                text: Vec::from_iter(text.split_whitespace()).join(" "),
            })
        };
        let steps = Vec::from_iter(self.text.split("\n##").filter_map(step));
        assert!(!steps.is_empty(), "{} has no steps", self.path);
        steps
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
