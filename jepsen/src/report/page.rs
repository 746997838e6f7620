//! Renders the HTML page: verdicts, violations, the timeline and the longest outages.

use super::svg::escape;
use super::timeline;
use crate::check::{Checker, Doubt, Judged, Outage, Run, Verdict, outages, plural};

/// The maximum number of violations shown for one checker.
const VIOLATIONS_MAX: usize = 50;

/// The maximum number of rows in the table of outages. The longest outages are shown.
const OUTAGES_MAX: usize = 200;

const STYLE: &str = "body{font:14px/1.45 sans-serif;margin:2em;color:#222;background:#fff}\
table{border-collapse:collapse}td,th{border:1px solid #ccc;padding:.25em .6em;text-align:left;\
vertical-align:top}.valid{background:#e3f4e8}.invalid{background:#fbdcdc}.unknown{background:#fdf1d2}\
.nothing{background:#eee}.wide{overflow-x:auto;border:1px solid #ccc}code{background:#f3f3f3}";

/// Renders a complete HTML page, including the timeline.
#[must_use]
pub fn page(run: &Run, judged: &[(Checker, Judged)]) -> String {
    let setup = &run.setup;
    let mut out = format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><title>Run \
         {seed}</title><style>{STYLE}</style></head><body>\n<h1>Run with seed {seed}, profile \
         {}</h1>\n",
        escape(&setup.profile),
        seed = setup.seed
    );
    if !setup.command.is_empty() {
        out.push_str(&format!(
            "<p>To repeat this run: <code>{}</code></p>\n",
            escape(&setup.command)
        ));
    }
    out.push_str(&format!("<p>{}.</p>\n", plural(run.history.len(), "operation")));
    verdicts(&mut out, judged);
    violations(&mut out, judged);
    out.push_str("<h2>Timeline</h2>\n");
    out.push_str(&legend(run));
    out.push_str(&format!("<div class=\"wide\">{}</div>\n", timeline(run, judged)));
    outage_table(&mut out, outages(run));
    out.push_str("</body></html>\n");
    out
}

fn verdicts(out: &mut String, judged: &[(Checker, Judged)]) {
    out.push_str(
        "<table><tr><th>checker</th><th>guarantee</th><th>verdict</th><th>evidence</th></tr>\n",
    );
    for (checker, judged) in judged {
        let class = match &judged.verdict {
            Verdict::Valid => "valid",
            Verdict::Invalid(_) => "invalid",
            Verdict::Unknown(Doubt::Unclear(_)) => "unknown",
            Verdict::Unknown(Doubt::NothingToJudge(_)) => "nothing",
        };
        let notes: Vec<String> = judged.notes.iter().map(|note| escape(note)).collect();
        out.push_str(&format!(
            "<tr class=\"{class}\"><td>{}</td><td>{}</td><td>{}</td><td>{}</td></tr>\n",
            escape(checker.name),
            escape(checker.guarantee),
            escape(&judged.verdict.to_string()),
            notes.join("<br>")
        ));
    }
    out.push_str("</table>\n");
}

fn violations(out: &mut String, judged: &[(Checker, Judged)]) {
    for (checker, judged) in judged {
        let Verdict::Invalid(violations) = &judged.verdict else { continue };
        out.push_str(&format!("<h2>Violations: {}</h2>\n<ol>\n", escape(checker.name)));
        for violation in violations.iter().take(VIOLATIONS_MAX) {
            out.push_str(&format!("<li>{}</li>\n", escape(&violation.to_string())));
        }
        out.push_str("</ol>\n");
        if violations.len() > VIOLATIONS_MAX {
            let more = violations.len() - VIOLATIONS_MAX;
            out.push_str(&format!("<p>and {more} more</p>\n"));
        }
    }
}

fn legend(run: &Run) -> String {
    let names: Vec<String> =
        run.setup.directors.iter().map(|director| escape(&director.name)).collect();
    format!(
        "<p>Strips: the director that replied for a VIP ({}: blue, orange, green, purple, \
         ochre, in this order; black: an unknown MAC address; pale: no reply). Bars: client \
         operations, green for ok, amber for failed, purple for in doubt. Red: faults, pale \
         where in doubt; red lines: violations. Hover over an item for details.</p>\n",
        names.join(", ")
    )
}

fn outage_table(out: &mut String, mut outages: Vec<Outage>) {
    if outages.is_empty() {
        return;
    }
    let all = outages.len();
    outages.sort_by_key(|outage| std::cmp::Reverse(outage.length_ns()));
    outages.truncate(OUTAGES_MAX);
    out.push_str(&format!(
        "<h2>Longest outages</h2>\n<p>The longest per event and VIP; {} of {all} shown.</p>\n\
         <table><tr><th>event</th><th>VIP</th><th>observer</th><th>ms</th><th>proven ms</th>\
         <th>ended by</th></tr>\n",
        outages.len()
    ));
    for outage in &outages {
        let event = &outage.event;
        let what = if event.is_heal { "heal of" } else { "start of" };
        let among = if event.alone { "" } else { " (other faults active)" };
        out.push_str(&format!(
            "<tr><td>{what} {}{among}</td><td>{}</td><td>{}</td><td>{:.1}</td><td>{:.1}</td>\
             <td>{}</td></tr>\n",
            escape(&event.kind),
            outage.vip,
            escape(&outage.observer),
            outage.length_ns() as f64 / 1e6,
            outage.proven_ns as f64 / 1e6,
            if outage.ended { "a reply" } else { "the next event, or the end of the run" }
        ));
    }
    out.push_str("</table>\n");
}
