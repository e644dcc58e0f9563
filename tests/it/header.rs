//! The committed header of the C library must match `src/clients/c`; `scripts/fix.sh` generates it again.

use std::path::Path;

use cbindgen::{Builder, Config, DocumentationStyle, Language, Style};

#[test]
fn header_is_fresh() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/clients/c");
    let mut config = Config {
        language: Language::C,
        style: Style::Tag,
        cpp_compat: true,
        documentation_style: DocumentationStyle::C99,
        include_guard: Some("CONTAINERV_H".to_owned()),
        no_includes: true,
        sys_includes: ["stdbool.h", "stdint.h"].map(ToOwned::to_owned).into(),
        header: Some("// libcontainerv: docs/reference/libraries.md has an example.".to_owned()),
        line_length: 130,
        ..Config::default()
    };
    // No function signature names these types: their values are returned or passed as integers.
    config.export.include =
        ["containerv_result", "containerv_lb_algorithm"].map(ToOwned::to_owned).into();
    let given = "containerv_lb_algorithm_given".to_owned();
    config.export.exclude.push(given.clone());
    config.export.rename.insert(given, "enum containerv_lb_algorithm".to_owned());
    let builder = Builder::new().with_config(config).with_src(folder.join("lib.rs"));
    let mut fresh = Vec::new();
    builder.generate().unwrap().write(&mut fresh);
    let fresh = String::from_utf8(fresh).unwrap();
    let committed = folder.join("containerv.h");
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&committed, &fresh).unwrap();
    }
    let is_fresh = std::fs::read_to_string(&committed).is_ok_and(|text| text == fresh);
    assert!(is_fresh, "src/clients/c/containerv.h is stale: run scripts/fix.sh");
}
