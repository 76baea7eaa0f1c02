//! Reads the commands of a guide, and compares their real output with what the guide shows.

use std::collections::VecDeque;

use crate::programs::repo;

/// A page of the manual, with its fenced code blocks and their languages.
pub struct Guide {
    path: String,
    text: String,
    blocks: Vec<(String, String)>,
}

/// A section of a guide. A test must take all of its code blocks in order, and fails if any remain
/// when the step is dropped.
pub struct Step {
    /// The heading, without its number.
    pub title: String,
    /// The text, without line breaks.
    pub text: String,
    blocks: VecDeque<(String, String)>,
}

impl Step {
    /// Returns whether the step contains these words, ignoring line breaks.
    pub fn says(&self, words: &str) -> bool {
        self.text.contains(words)
    }

    /// Asserts that the step contains these words. Call this when the test's next action follows an
    /// instruction in the text.
    #[track_caller]
    pub fn expect(&self, words: &str) {
        assert!(
            self.says(words),
            "{:?} no longer says {words:?}",
            self.title
        );
    }

    /// Takes the next block if it has this language.
    pub fn take_if(&mut self, language: &str) -> Option<String> {
        let block = self.blocks.pop_front_if(|(found, _)| found == language)?;
        Some(block.1)
    }

    /// Takes the next block, which must have this language.
    #[track_caller]
    pub fn take(&mut self, language: &str) -> String {
        let block = self.take_if(language);
        block.unwrap_or_else(|| {
            panic!(
                "{:?} has no {language} block before {:?}",
                self.title, self.blocks
            )
        })
    }

    /// Skips an optional step.
    pub fn skip(mut self) {
        self.blocks.clear();
    }

    /// Fails the test because it does not handle this step.
    #[track_caller]
    pub fn unknown(&self) -> ! {
        panic!("the test does not handle the step {:?}", self.title)
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        assert!(
            self.blocks.is_empty() || std::thread::panicking(),
            "the test does not follow this part of {:?}: {:?}",
            self.title,
            self.blocks
        );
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

    /// Returns the part of the page below this second-level heading. The part may contain several
    /// steps.
    pub fn part(&self, title: &str) -> Self {
        let mut parts = self.text.split("\n## ");
        let part = parts.find(|part| part.lines().next() == Some(title));
        self.with_text(format!("\n## {}", part.expect(title)))
    }

    /// Returns the page with the example value `shown` replaced by `own`, as a reader would do when
    /// following the guide.
    pub fn replace(&self, shown: &str, own: &str) -> Self {
        self.with_text(self.text.replace(shown, own))
    }

    fn with_text(&self, text: String) -> Self {
        Self {
            path: self.path.clone(),
            blocks: blocks(&text).collect(),
            text,
        }
    }

    /// Returns every section, in the order of the page.
    pub fn steps(&self) -> Vec<Step> {
        let step = |section: &str| {
            let (heading, text) = section.split_once('\n')?;
            let title =
                heading.trim_start_matches(|c: char| "#. ".contains(c) || c.is_ascii_digit());
            Some(Step {
                title: title.to_owned(),
                blocks: blocks(text).collect(),
                text: Vec::from_iter(text.split_whitespace()).join(" "),
            })
        };
        self.text.split("\n##").filter_map(step).collect()
    }

    /// Returns the first command or configuration that contains these words.
    pub fn block(&self, words: &str) -> String {
        self.blocks[self.position(words)].1.clone()
    }

    /// Finds the command that contains `words`, and asserts that the next code block matches
    /// `output`. In that block, `…` matches any text. Differences in whitespace are ignored.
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
    let shown = compact(shown);
    let output = compact(output);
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
