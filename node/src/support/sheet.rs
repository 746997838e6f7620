//! Formats output as tables of 80 columns and lines of text. On a terminal, it adds colours and
//! wraps the text. Otherwise each sentence stays on one line, for `grep`.

use leasehold_daemon::support::out;

/// The width of a table.
const COLUMNS: usize = 80;

/// Wrapped text gets at least this many columns, even on a very narrow terminal.
const MIN_TEXT_WIDTH: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Plain,
    Dim,
    Good,
    Warning,
    Bad,
}

pub(crate) type Cell = (Tone, String);

#[derive(Debug, Default)]
pub(crate) struct Sheet {
    pub(crate) text: String,
    has_colour: bool,
    /// The width at which text wraps; `None` if it does not wrap.
    columns: Option<usize>,
}

pub(crate) fn plain(text: impl Into<String>) -> Cell {
    (Tone::Plain, text.into())
}

pub(crate) fn heading<const N: usize>(titles: [&str; N]) -> [Cell; N] {
    titles.map(|title| (Tone::Dim, title.to_owned()))
}

impl Sheet {
    pub(crate) fn for_stdout() -> Self {
        let columns = out::terminal_columns();
        let no_colour = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|value| value == "dumb");
        Self { text: String::new(), has_colour: columns.is_some() && !no_colour, columns }
    }

    /// A sheet without colours that wraps at `columns`.
    pub(crate) fn with_width(columns: usize) -> Self {
        Self { columns: Some(columns), ..Self::default() }
    }

    /// Adds an empty line, except at the start or after another empty line.
    pub(crate) fn gap(&mut self) {
        if !self.text.is_empty() && !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
    }

    pub(crate) fn line(&mut self, tone: Tone, text: &str) {
        self.with_margin("", tone, text);
    }

    /// Like [`hanging`](Self::hanging), with a dim margin.
    pub(crate) fn with_margin(&mut self, margin: &str, tone: Tone, text: &str) {
        self.hanging((Tone::Dim, margin), (tone, text));
    }

    /// Adds `margin` followed by `text`. The text wraps between words, and its continuation lines
    /// are indented by the width of `margin`.
    pub(crate) fn hanging(&mut self, margin: (Tone, &str), text: (Tone, &str)) {
        let (margin_tone, margin) = margin;
        let (tone, text) = text;
        let max_width = self.columns.map_or(usize::MAX, |columns| {
            columns.saturating_sub(width(margin)).max(MIN_TEXT_WIDTH)
        });
        let blank = " ".repeat(width(margin));
        for (nth, line) in wrapped(text, max_width).into_iter().enumerate() {
            self.paint(margin_tone, if nth == 0 { margin } else { &blank });
            self.paint(tone, &line);
            self.text.push('\n');
        }
    }

    /// Adds each line of `text`. The first word of an indented line is its label, and continuation
    /// lines start to the right of the label.
    pub(crate) fn labelled_lines(&mut self, text: &str) {
        for line in text.lines() {
            let body = match line.strip_prefix(' ') {
                Some(rest) => rest.trim_start().trim_start_matches(|c| c != ' ').trim_start(),
                None => line,
            };
            let label = &line[..line.len() - body.len()];
            self.hanging((Tone::Plain, label), (Tone::Plain, body));
        }
    }

    /// Adds a table. If a row's last cell does not fit, it goes on a line of its own.
    pub(crate) fn table(&mut self, rows: &[impl AsRef<[Cell]>]) {
        let rows = Vec::from_iter(rows.iter().map(AsRef::as_ref));
        let widest = |column: usize| rows.iter().map(|row| width(&row[column].1)).max();
        let columns = rows.first().map_or(1, |row| row.len());
        let widths: Vec<usize> = (0..columns - 1).filter_map(widest).collect();
        let used: usize = widths.iter().map(|width| width + 2).sum();
        for row in rows {
            for ((tone, text), max_width) in row.iter().zip(&widths) {
                self.paint(*tone, text);
                self.text.push_str(&" ".repeat(max_width + 2 - width(text)));
            }
            let (tone, last) = &row[columns - 1];
            let fits = last.is_empty() || used + width(last) <= COLUMNS;
            if fits {
                self.paint(*tone, last);
            }
            self.text.truncate(self.text.trim_end_matches(' ').len());
            self.text.push('\n');
            if !fits {
                self.with_margin("     ", *tone, last);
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
        match code {
            Some(code) if self.has_colour && !text.is_empty() => {
                self.text += &format!("\x1b[{code}m{text}\x1b[0m")
            }
            Some(_) | None => self.text += &text,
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
        let text = |is_terminal: bool| {
            let columns = is_terminal.then_some(COLUMNS);
            let mut sheet = Sheet { has_colour: is_terminal, columns, ..Sheet::default() };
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

    #[test]
    fn labelled_lines_wrap_beside_the_label_and_are_unchanged_in_a_pipe() {
        let text = "VI_1 is held by ds1\n  why:  its priority is higher than that of ds2\n";
        let mut piped = Sheet::default();
        piped.labelled_lines(text);
        assert_eq!(piped.text, text);
        let mut narrow = Sheet::with_width(30);
        narrow.labelled_lines(text);
        assert_eq!(
            narrow.text,
            "VI_1 is held by ds1\n  why:  its priority is higher\n        than that of ds2\n"
        );
    }

    #[test]
    fn a_margin_may_be_wider_than_the_terminal() {
        let mut sheet = Sheet::with_width(4);
        sheet.with_margin("12:00:00  ", Tone::Plain, "ds1 is up");
        assert_eq!(sheet.text, "12:00:00  ds1 is up\n");
    }
}
