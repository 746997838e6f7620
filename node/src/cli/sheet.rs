//! Formats output as tables of 80 columns and lines of text. On a terminal, it adds colours and
//! wraps the text. Otherwise each sentence stays on one line, for `grep`.

use std::io::IsTerminal;

const COLUMNS: usize = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tone {
    Plain,
    Dim,
    Good,
    Warning,
    Bad,
}

pub(super) type Cell = (Tone, String);

#[derive(Debug, Default)]
pub(super) struct Sheet {
    pub(super) text: String,
    has_colour: bool,
    wraps: bool,
}

pub(super) fn plain(text: impl Into<String>) -> Cell {
    (Tone::Plain, text.into())
}

pub(super) fn heading<const N: usize>(titles: [&str; N]) -> [Cell; N] {
    titles.map(|title| (Tone::Dim, title.to_owned()))
}

impl Sheet {
    pub(super) fn for_stdout() -> Self {
        let is_terminal = std::io::stdout().is_terminal();
        let no_colour = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|value| value == "dumb");
        Self { text: String::new(), has_colour: is_terminal && !no_colour, wraps: is_terminal }
    }

    /// Adds an empty line, except at the start or after another empty line.
    pub(super) fn gap(&mut self) {
        if !self.text.is_empty() && !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
    }

    pub(super) fn say(&mut self, tone: Tone, text: &str) {
        self.after("", tone, text);
    }

    /// Adds `margin` followed by `text`. Continuation lines are indented by the width of `margin`.
    pub(super) fn after(&mut self, margin: &str, tone: Tone, text: &str) {
        let max_width = if self.wraps { COLUMNS - width(margin) } else { usize::MAX };
        let blank = " ".repeat(width(margin));
        for (nth, line) in wrapped(text, max_width).into_iter().enumerate() {
            self.paint(Tone::Dim, if nth == 0 { margin } else { &blank });
            self.paint(tone, &line);
            self.text.push('\n');
        }
    }

    /// Adds a table. If a row's last cell does not fit, it goes on a line of its own.
    pub(super) fn table<const N: usize>(&mut self, rows: &[[Cell; N]]) {
        let widest = |column: usize| rows.iter().map(|row| width(&row[column].1)).max();
        let widths: Vec<usize> = (0..N - 1).filter_map(widest).collect();
        let used: usize = widths.iter().map(|width| width + 2).sum();
        for row in rows {
            for ((tone, text), max_width) in row.iter().zip(&widths) {
                self.paint(*tone, text);
                self.text.push_str(&" ".repeat(max_width + 2 - width(text)));
            }
            let (tone, last) = &row[N - 1];
            let fits = last.is_empty() || used + width(last) <= COLUMNS;
            if fits {
                self.paint(*tone, last);
            }
            self.text.truncate(self.text.trim_end_matches(' ').len());
            self.text.push('\n');
            if !fits {
                self.after("     ", *tone, last);
            }
        }
    }

    /// Appends `text` in colour. Control characters become spaces, so that a health check's output
    /// can't send escape sequences to the terminal.
    fn paint(&mut self, tone: Tone, text: &str) {
        let code = match tone {
            Tone::Plain => None,
            Tone::Dim => Some("2"),
            Tone::Good => Some("32"),
            Tone::Warning => Some("33"),
            Tone::Bad => Some("1;31"),
        };
        let text = text.replace(char::is_control, " ");
        match code.filter(|_| self.has_colour && !text.is_empty()) {
            Some(code) => self.text += &format!("\x1b[{code}m{text}\x1b[0m"),
            None => self.text += &text,
        }
    }
}

fn width(text: &str) -> usize {
    text.chars().count()
}

fn wrapped(text: &str, max_width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if width(line) + width(word) < max_width => *line += &format!(" {word}"),
            Some(_) | None => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_colours_and_80_columns_and_a_pipe_whole_sentences() {
        let long = "word ".repeat(30) + "\x1b[2J";
        let text = |is_terminal| {
            let mut sheet =
                Sheet { has_colour: is_terminal, wraps: is_terminal, ..Sheet::default() };
            sheet.table(&[
                [(Tone::Bad, "down".to_owned()), plain(&long)],
                [plain("up"), plain("é")],
            ]);
            sheet.text
        };
        let piped = text(false);
        assert_eq!(piped, format!("down\n     {}\nup    é\n", long.replace('\x1b', " ")));
        let shown = text(true);
        assert!(shown.starts_with("\x1b[1;31mdown\x1b[0m\n"), "{shown:?}");
        let bare = shown.replace("\x1b[2m", "").replace("\x1b[0m", "");
        assert!(bare.lines().all(|line| width(line) <= COLUMNS), "{bare}");
    }
}
