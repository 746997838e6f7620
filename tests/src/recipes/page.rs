//! The files and commands that a page of the manual prints.

use crate::root;

#[derive(Clone, Debug)]
pub struct Page {
    /// Below `docs`.
    pub path: String,
    pub text: String,
}

impl Page {
    pub fn read(path: &str) -> Self {
        let text = std::fs::read_to_string(root().join("docs").join(path)).expect("the page");
        Self { path: path.to_owned(), text }
    }

    pub fn recipe(name: &str) -> Self {
        Self::read(&format!("recipes/{name}.md"))
    }

    /// The part of the page from the second-level heading `title` to the next such heading.
    #[track_caller]
    #[must_use]
    pub fn section(&self, title: &str) -> Self {
        let (_, rest) = self.text.split_once(&format!("\n## {title}\n")).expect(title);
        let text = rest.split("\n## ").next().unwrap_or_default().to_owned();
        Self { path: self.path.clone(), text }
    }

    pub fn blocks(&self, language: &str) -> Vec<String> {
        let start = format!("```{language}\n");
        let blocks = self.text.split(&start).skip(1).filter_map(|rest| rest.split("```").next());
        blocks.map(str::to_owned).collect()
    }

    /// The first code block after the first mention of `path`.
    #[track_caller]
    pub fn file(&self, path: &str) -> &str {
        let (_, rest) = self.text.split_once(&format!("`{path}`")).expect("the path");
        let block = rest.split("```").nth(1).expect("a code block");
        block.split_once('\n').expect("the block's first line").1
    }

    /// The first commands that contain `words`: a block of them, or one within a sentence.
    #[track_caller]
    pub fn commands(&self, words: &str) -> &str {
        let mut code = Vec::new();
        for (nth, part) in self.text.split("```").enumerate() {
            match nth % 2 {
                0 => code.extend(part.split('`').skip(1).step_by(2)),
                _ => code.extend(part.strip_prefix("sh\n")),
            }
        }
        let Some(found) = code.into_iter().find(|code| code.contains(words)) else {
            panic!("{} has no command with `{words}`", self.path)
        };
        found.trim_end()
    }

    /// The client's request, which is a recipe's last block of commands.
    pub fn request(&self) -> String {
        self.blocks("sh").pop().expect("a command").trim_end().to_owned()
    }
}
