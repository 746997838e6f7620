//! Builds a tree of statements from tokens. The parser knows no keywords, so the block of an
//! unknown keyword ends at its own closing brace.

use super::lex::{Token, Word};
use crate::keepalived::report::{Pos, Report};

/// A keyword with its arguments and its optional `{ }` block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Statement {
    pub(crate) keyword: Word,
    pub(crate) arguments: Vec<Word>,
    pub(crate) block: Option<Vec<Statement>>,
}

impl Statement {
    pub(crate) fn name(&self) -> &str {
        &self.keyword.text
    }

    /// The keyword and the arguments, for a line that is just a list of words.
    pub(crate) fn words(&self) -> impl Iterator<Item = &Word> {
        std::iter::once(&self.keyword).chain(&self.arguments)
    }
}

/// Deeper than any valid file, and shallow enough not to overflow the stack.
const MAX_DEPTH: usize = 32;

pub(super) fn parse(tokens: Vec<Token>, report: &mut Report) -> Vec<Statement> {
    let mut parser = Parser { tokens, next: 0, too_deep: false, report };
    let mut root = parser.statements(None, 0);
    // `statements` reports a stray `}` and returns; parse what follows it.
    while parser.next < parser.tokens.len() {
        root.extend(parser.statements(None, 0));
    }
    // A partly parsed file would cause misleading errors.
    if parser.too_deep { Vec::new() } else { root }
}

struct Parser<'a> {
    /// The tokens before `next` have been moved out.
    tokens: Vec<Token>,
    next: usize,
    too_deep: bool,
    report: &'a mut Report,
}

impl Parser<'_> {
    /// Parses up to the brace that closes the block `opened`, or to the end of the input.
    fn statements(&mut self, opened: Option<(Pos, &str)>, depth: usize) -> Vec<Statement> {
        let mut statements = Vec::new();
        while let Some(token) = self.take() {
            match token {
                Token::Newline => {}
                Token::Close(at) => {
                    if opened.is_none() {
                        let hint = "remove it, or check for a missing `{` above";
                        self.report.error(at, "this `}` has no matching `{`", hint);
                    }
                    return statements;
                }
                Token::Open(at) => {
                    self.report.error(at, "this `{` does not follow a keyword", "");
                    self.block(at, "", depth);
                }
                Token::Word(keyword) => statements.push(self.statement(keyword, depth)),
            }
        }
        if let Some((at, keyword)) = opened
            && !self.too_deep
        {
            let message = format!("the block of `{keyword}` is not closed");
            self.report.error(at, message, "add the missing `}`");
        }
        statements
    }

    fn take(&mut self) -> Option<Token> {
        let token = self.tokens.get_mut(self.next)?;
        self.next += 1;
        Some(std::mem::replace(token, Token::Newline))
    }

    fn statement(&mut self, keyword: Word, depth: usize) -> Statement {
        let mut arguments = Vec::new();
        while let Some(Token::Word(word)) = self.tokens.get_mut(self.next) {
            let empty = Word { text: String::new(), at: word.at, escaped: None, quoted: false };
            arguments.push(std::mem::replace(word, empty));
            self.next += 1;
        }
        // The opening brace may be on a later line.
        let after = self.tokens[self.next..].iter().position(|token| *token != Token::Newline);
        let open = after.map(|skip| self.next + skip);
        let block = match open.map(|index| &self.tokens[index]) {
            Some(Token::Open(at)) => {
                let at = if keyword.text.is_empty() { *at } else { keyword.at };
                self.next = open.unwrap_or(self.next) + 1;
                Some(self.block(at, &keyword.text, depth))
            }
            Some(Token::Word(_) | Token::Close(_) | Token::Newline) | None => None,
        };
        Statement { keyword, arguments, block }
    }

    fn block(&mut self, at: Pos, keyword: &str, depth: usize) -> Vec<Statement> {
        if depth >= MAX_DEPTH {
            self.report.error(
                at,
                "blocks are nested too deeply",
                &format!("the limit is {MAX_DEPTH} levels"),
            );
            self.too_deep = true;
            self.next = self.tokens.len();
            return Vec::new();
        }
        self.statements(Some((at, keyword)), depth + 1)
    }
}
