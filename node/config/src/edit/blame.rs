//! Attributes each error or warning of an edit to the command argument that caused it.

use leasehold_model::Config;

use super::put::Op;
use super::render::Rendered;
use super::{Edit, Refused};
use crate::diagnostic::Severity;
use crate::document::{self, Cause, Finding, Reading};

pub(super) struct EditValidator<'a> {
    pub(super) edit: &'a Edit,
    pub(super) before: &'a Config,
    pub(super) rendered: &'a Rendered,
    pub(super) reading: &'a Reading,
}

impl EditValidator<'_> {
    /// Returns the warnings that are new in `now`. `path` leads to the changed part.
    pub(super) fn validate(&self, now: &Config, path: &[String]) -> Result<Vec<String>, Refused> {
        let mut errors = Vec::new();
        let mut warnings = Vec::new();
        let mut report = |severity, line: String| {
            let lines = if severity == Severity::Error { &mut errors } else { &mut warnings };
            if !lines.contains(&line) {
                lines.push(line);
            }
        };
        let Reading { places, diagnostics, .. } = self.reading;
        for diagnostic in diagnostics.iter() {
            let argument_index =
                diagnostic.place.as_ref().and_then(|place| self.rendered.argument_index_at(place));
            let line = self.line(argument_index, &diagnostic.message, diagnostic.hint.as_deref());
            report(diagnostic.severity, line);
        }
        let was_read = !diagnostics.iter().any(crate::Diagnostic::is_error);
        let named = |finding: Finding, config| {
            let diagnostic = finding.into_diagnostic(config);
            (diagnostic.message, diagnostic.hint)
        };
        let known: Vec<_> = document::findings(self.before)
            .into_iter()
            .map(|finding| named(finding, self.before))
            .collect();
        for finding in document::findings(now) {
            let severity = finding.severity;
            if severity == Severity::Warning && known.contains(&named(finding.clone(), now)) {
                continue;
            }
            // A new script or endpoint is always unused, so say how to use it.
            if let (Some(Cause::Unused), [key, name]) = (&finding.cause, path)
                && finding.path == path
            {
                let track = format!("leasehold instance set INSTANCE track_{key}+={name}");
                report(severity, format!("nothing tracks {name} yet; run `{track}`"));
                continue;
            }
            let finding = blame_edited(path, finding);
            if finding.path.starts_with(path) {
                if !places.was_read(&finding.path) {
                    continue;
                }
                let argument_index = places
                    .of(&finding.path)
                    .and_then(|place| self.rendered.argument_index_at(&place));
                if argument_index.is_some() {
                    report(
                        severity,
                        self.line(argument_index, &finding.message, finding.hint.as_deref()),
                    );
                    continue;
                }
            }
            // After a read error, errors elsewhere may be caused by a placeholder, so they are
            // skipped.
            if was_read {
                let diagnostic = finding.into_diagnostic(now);
                report(severity, self.line(None, &diagnostic.message, diagnostic.hint.as_deref()));
            }
        }
        if errors.is_empty() { Ok(warnings) } else { Err(Refused(errors)) }
    }

    fn line(&self, argument_index: Option<usize>, message: &str, hint: Option<&str>) -> String {
        let assignments = &self.edit.assignments;
        let is_assignment = |argument_index: &usize| {
            assignments.iter().any(|assignment| assignment.argument_index == *argument_index)
        };
        // Prefer to blame an assignment rather than the name of the edited object.
        let argument_index = argument_index
            .filter(is_assignment)
            .or_else(|| self.blamed_argument_index(message))
            .or(argument_index);
        let mut line = match argument_index
            .and_then(|argument_index| self.edit.arguments.get(argument_index))
        {
            Some(argument) => format!("{argument}: {message}"),
            None => message.to_owned(),
        };
        if let Some(hint) = hint {
            line.push_str("; ");
            line.push_str(hint);
        }
        line
    }

    /// Finds the argument that caused `message`. If the message starts with a key that an argument
    /// unset, returns that argument. Otherwise returns an argument whose value appears in the
    /// message.
    fn blamed_argument_index(&self, message: &str) -> Option<usize> {
        let tokens: Vec<&str> = message.split([' ', ',', ':']).collect();
        let assignments = &self.edit.assignments;
        let missed = assignments.iter().find(|assignment| {
            assignment.op == Op::Unset && assignment.path.last().is_some_and(|key| tokens[0] == key)
        });
        let quoted = || {
            assignments.iter().find(|assignment| {
                let mut parts = assignment.value.split(['/', '@', ',', ' ']);
                parts.any(|part| part.len() > 3 && tokens.contains(&part))
            })
        };
        missed.or_else(quoted).map(|assignment| assignment.argument_index)
    }
}

/// When two instances conflict, validation reports the error on the instance that sorts later:
/// "FIRST has ... already". If FIRST is the edited instance, swaps the two instances, so that the
/// error points at the edit.
fn blame_edited(edited: &[String], mut finding: Finding) -> Finding {
    if let ([section, name], [same, other, _]) = (edited, finding.path.as_mut_slice())
        && section == same
        && let Some(Cause::Clash { first, what }) = &finding.cause
        && first == name
    {
        finding.message = format!("{other} has {what} already");
        other.clone_from(name);
    }
    finding
}
