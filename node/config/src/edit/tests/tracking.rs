//! Tracked scripts and endpoints, from their definition to their removal.

use super::*;

const KINDS: [(Noun, &str, &str); 2] = [
    (Noun::Script, "script", "script='/usr/bin/pgrep -x nginx'"),
    (Noun::Endpoint, "endpoint", "url=http://localhost/health"),
];

#[test]
fn an_item_is_defined_tracked_changed_listed_and_removed() {
    for (noun, key, setting) in KINDS {
        let added = edited(&config(BASE), &format!("{key} add web {setting}"));
        let track = format!("instance set INSTANCE track_{key}+=web");
        assert_eq!(added.warnings, [format!("nothing tracks web yet; run `leasehold {track}`")]);
        let tracked = edited(&added.config, &track.replace("INSTANCE", "VI_1")).config;
        let changed = edited(&tracked, &format!("{key} set web fall=7")).config;
        assert_eq!(list(&changed, noun)[0].to_text(), format!("web {setting} fall=7"));

        let untrack = format!("instance set VI_1 track_{key}-=web");
        let why = refused(&changed, &format!("{key} rm web"));
        assert_eq!(why, format!("VI_1 tracks web; first run `leasehold {untrack}`"));
        let untracked = edited(&changed, &untrack).config;
        assert_eq!(edited(&untracked, &format!("{key} rm web")).config, config(BASE));
    }
}

#[test]
fn mistakes_name_the_item_or_the_argument() {
    for (_, key, setting) in KINDS {
        let base = edited(&config(BASE), &format!("{key} add web {setting}")).config;
        for (line, part) in [
            (format!("add web {setting}"), format!("use `leasehold {key} set`")),
            ("set www fall=2".to_owned(), format!("no {key} is called www; known {key}s: web")),
            ("add".to_owned(), format!("the name of the {key} is missing")),
            ("add other".to_owned(), "is missing".to_owned()),
            ("set web fall=0".to_owned(), "fall=0: ".to_owned()),
            ("set web intervall_ms=2".to_owned(), "did you mean interval_ms?".to_owned()),
        ] {
            let why = refused(&base, &format!("{key} {line}"));
            assert!(why.contains(&part) && !why.contains('\n'), "{key} {line}: {why}");
        }
    }
}
