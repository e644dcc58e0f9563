//! The table of the dashboard's files.

/// The path below `/ui/` and the content of each file that the dashboard consists of.
pub(super) const FILES: &[(&str, &[u8])] = &[
    ("app.js", include_bytes!("app.js")),
    ("index.html", include_bytes!("index.html")),
    ("local.js", include_bytes!("local.js")),
    ("routes.js", include_bytes!("routes.js")),
    ("style.css", include_bytes!("style.css")),
    ("team.js", include_bytes!("team.js")),
];
