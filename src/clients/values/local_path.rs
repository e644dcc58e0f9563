//! The syntax of paths on the user's machine. Paths on nodes and in containers always have the Unix syntax.

/// The environment variable that holds the user's home directory.
pub const HOME_VARIABLE: &str = if cfg!(windows) { "USERPROFILE" } else { "HOME" };

/// The way in which an operating system writes paths. It is a value, so that tests on any system cover both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathSyntax {
    /// Only `/` separates directories.
    Unix,
    /// Both `\` and `/` separate directories, and a path may begin with a drive such as `C:`.
    Windows,
}

impl PathSyntax {
    /// The syntax of the system for which this program was compiled.
    pub const NATIVE: Self = if cfg!(windows) { Self::Windows } else { Self::Unix };

    /// Whether a text begins with the root of a drive, such as `C:\` or `C:/`.
    pub fn starts_with_drive(self, text: &str) -> bool {
        self == Self::Windows
            && matches!(text.as_bytes(), [letter, b':', b'\\' | b'/', ..] if letter.is_ascii_alphabetic())
    }

    /// Whether a path is an absolute path of Windows, which cannot exist on a node: one on a drive or on a network share.
    pub fn is_windows_path(self, path: &str) -> bool {
        self.starts_with_drive(path) || (self == Self::Windows && path.starts_with('\\'))
    }

    /// Splits the short form of a mount, `SOURCE:TARGET:OPTIONS`, at its colons, except the colon of a drive. `c:/data` and
    /// `c:/data:ro` mount the volume `c`, because no target follows the supposed drive.
    pub fn split_mount(self, text: &str) -> Vec<&str> {
        let mut parts: Vec<&str> = text.split(':').collect();
        if let [drive, path, target, ..] = parts[..]
            && self.starts_with_drive(text)
            && target.starts_with('/')
        {
            parts.remove(0);
            parts[0] = &text[..drive.len() + 1 + path.len()];
        }
        parts
    }

    /// Returns a path with `/` as its only separator, which every system accepts.
    pub fn with_slashes(self, path: &str) -> String {
        match self {
            Self::Unix => path.to_owned(),
            Self::Windows => path.replace('\\', "/"),
        }
    }

    /// Whether one component of a path names an ordinary file. Windows takes some names as a drive, a device or an alternate
    /// data stream, and drops final dots and spaces.
    pub fn is_valid_file_name(self, name: &str) -> bool {
        if self == Self::Unix {
            return true;
        }
        let stem = name.split('.').next().unwrap_or_default().trim_end().to_ascii_uppercase();
        let port = stem.strip_prefix("COM").or_else(|| stem.strip_prefix("LPT"));
        let is_device = matches!(&*stem, "AUX" | "CON" | "CONIN$" | "CONOUT$" | "NUL" | "PRN")
            || port.is_some_and(|it| it.chars().count() == 1 && it.starts_with(char::is_numeric));
        let is_reserved = |char: char| char.is_ascii_control() || r#"<>:"/\|?*"#.contains(char);
        !is_device && !name.contains(is_reserved) && !name.ends_with(['.', ' '])
    }
}

#[cfg(test)]
mod tests {
    use super::PathSyntax::{Unix, Windows};

    #[test]
    fn only_windows_has_drives_and_backslashes() {
        for (text, has_drive) in [(r"C:\a", true), ("c:/a", true), ("db:/a", false), ("C:", false)]
        {
            assert_eq!(Windows.starts_with_drive(text), has_drive, "{text}");
            assert!(!Unix.starts_with_drive(text));
        }
        assert_eq!(Windows.with_slashes(r".\a\b"), "./a/b");
        assert_eq!(Unix.with_slashes(r"a\b"), r"a\b");
    }

    #[test]
    fn the_colon_of_a_drive_does_not_split_a_mount() {
        assert_eq!(Windows.split_mount(r"C:\site:/www:ro"), [r"C:\site", "/www", "ro"]);
        assert_eq!(Windows.split_mount("c:/data:ro"), ["c", "/data", "ro"]);
        assert_eq!(Unix.split_mount("C:/site:/www"), ["C", "/site", "/www"]);
        assert!(Windows.is_windows_path(r"\\nas\site") && !Windows.is_windows_path("/srv"));
    }

    #[test]
    fn windows_file_names_exclude_drives_devices_and_streams() {
        for name in ["C:evil", "a:stream", "nul", "CON.txt", "com1", ".. ", "a.", r"a\b", "a?"] {
            assert!(!Windows.is_valid_file_name(name), "{name}");
            assert!(Unix.is_valid_file_name(name));
        }
        for name in ["nginx.conf", ".env", "console", "com", "com10", "größe"] {
            assert!(Windows.is_valid_file_name(name), "{name}");
        }
    }
}
