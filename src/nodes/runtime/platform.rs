//! Whether this node can run an image that was made for another platform.
//!
//! The engine creates such a container and only warns. If the kernel cannot run the program, the
//! container ends again and again with `exec format error` in its output and a bare exit code. So
//! the platform is checked after a warning, and images of the node's own platform cost no extra
//! request.

use std::path::Path;

use serde::Deserialize;
use swarm_domain::node::Platform;
use swarm_domain::service::placement::normal_arch;

/// The folder where the kernel lists interpreters for programs of other architectures (such as
/// QEMU).
const BINFMT_MISC_DIR: &str = "/proc/sys/fs/binfmt_misc";
/// The magic bytes of an ELF file, in hex as the kernel lists them.
const ELF: &str = "7f454c46";

/// Whether an image that the engine lists can run on this node. With the containerd image store, the engine also lists
/// images for which it has no content, or content only for other platforms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ImageContentAvailability {
    /// The image's content is stored and can run on this node.
    Ready,
    /// The stored content is for a platform that this node cannot run.
    WrongPlatform,
    /// No content of the image is stored.
    NoContent,
}

/// The engine's response to an image inspection. The containerd image store omits the fields that it does not have.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ImageInspect {
    pub(super) id: Option<String>,
    pub(super) repo_tags: Option<Vec<String>>,
    pub(super) repo_digests: Option<Vec<String>>,
    pub(super) config: serde_json::Value,
    pub(super) metadata: ImageMetadata,
    architecture: Option<String>,
    os: Option<String>,
    #[serde(rename = "RootFS")]
    root_fs: Option<StoredImageLayers>,
}

/// The data that an engine keeps about an image, apart from the image's content.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ImageMetadata {
    /// The time at which the image was last tagged in this engine.
    pub(super) last_tag_time: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct StoredImageLayers {
    layers: Option<Vec<String>>,
}

/// Classifies an image by its stored content and its platform.
pub(super) fn image_status(image: &ImageInspect, handlers: &[String]) -> ImageContentAvailability {
    let layers = image.root_fs.as_ref().and_then(|it| it.layers.as_ref());
    let of = platform_of(image);
    if layers.is_none_or(Vec::is_empty) && of.architecture.is_empty() {
        return ImageContentAvailability::NoContent;
    }
    let (architecture, os) = (std::env::consts::ARCH.to_owned(), std::env::consts::OS.to_owned());
    match problem("", &of, &Platform { architecture, os }, handlers) {
        Some(_) => ImageContentAvailability::WrongPlatform,
        None => ImageContentAvailability::Ready,
    }
}

fn platform_of(image: &ImageInspect) -> Platform {
    Platform {
        architecture: image.architecture.clone().unwrap_or_default(),
        os: image.os.clone().unwrap_or_default(),
    }
}

/// Extracts an image's platform from the platform mismatch warning that Docker 20.10 and later return when a container is
/// created. Inspecting the image does not always show the platform: containerd stores no image configuration for an image
/// whose layers it already has from another image.
pub(super) fn platform_from_warning(warnings: &[String]) -> Option<Platform> {
    let warning = warnings.iter().find(|it| it.contains(PLATFORM_WARNING))?;
    let (_, platform) = warning.split_once(PLATFORM_WARNING)?.0.rsplit_once("(")?;
    let platform = platform.trim_end_matches(')');
    let mut parts = platform.splitn(3, '/');
    let (os, architecture) = (parts.next()?.to_owned(), parts.next()?.to_owned());
    Some(Platform { architecture, os })
}

const PLATFORM_WARNING: &str = " does not match the detected host platform";

/// Reads the kernel's `binfmt_misc` entry of each registered interpreter for other architectures; empty if none is
/// registered.
pub(super) fn handlers() -> Vec<String> {
    let listed = std::fs::read_dir(Path::new(BINFMT_MISC_DIR));
    let files = listed.into_iter().flatten().flatten().map(|entry| entry.path());
    files.filter_map(|path| std::fs::read_to_string(path).ok()).collect()
}

/// The reason why an image of one platform cannot run on a node of another; `None` if it can.
pub(super) fn problem(
    image: &str,
    of: &Platform,
    on: &Platform,
    handlers: &[String],
) -> Option<String> {
    let (has, wants) = (normal_arch(&on.architecture), normal_arch(&of.architecture));
    let same_os = of.os.is_empty() || of.os.eq_ignore_ascii_case(&on.os);
    let runs = wants.is_empty()
        || has.eq_ignore_ascii_case(wants)
        // These processors also run programs of the older 32-bit instruction set.
        || matches!((has, wants), ("amd64", "386") | ("arm64", "arm"))
        || handlers.iter().any(|handler| supports_architecture(handler, wants));
    if same_os && runs {
        return None;
    }
    Some(format!(
        "image {image} is for {}/{wants} and this node is {}/{has}: use an image for this \
         platform, or constrain the service to nodes with the image's platform (--constraint \
         node.platform.arch=={wants})",
        of.os, on.os
    ))
}

/// Whether a `binfmt_misc` interpreter, such as QEMU, can run programs of an architecture, judged by the machine field of
/// the ELF magic that it is registered for.
fn supports_architecture(handler: &str, arch: &str) -> bool {
    // `e_machine` is at bytes 18 and 19, in the byte order of the architecture.
    let machine = match arch {
        "386" => "0300",
        "amd64" => "3e00",
        "arm" => "2800",
        "arm64" => "b700",
        "loong64" => "0201",
        "ppc64le" => "1500",
        "riscv64" => "f300",
        "s390x" => "0016",
        _ => return false,
    };
    let mut lines = handler.lines();
    lines.next() == Some("enabled")
        && lines.filter_map(|line| line.strip_prefix("magic ")).any(|magic| {
            magic.starts_with(ELF) && magic.get(36..40).is_some_and(|bytes| bytes == machine)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn platform(text: &str) -> Platform {
        let (os, architecture) = text.split_once('/').unwrap();
        Platform { architecture: architecture.to_owned(), os: os.to_owned() }
    }

    fn problem_of(of: &str, on: &str, handlers: &[String]) -> Option<String> {
        problem("app:1", &platform(of), &platform(on), handlers)
    }

    /// The kernel's description of the interpreter that Debian's qemu-user-static registers.
    const AARCH64: &str = "enabled\ninterpreter /usr/bin/qemu-aarch64-static\nflags: OCF\n\
        offset 0\nmagic 7f454c460201010000000000000000000200b700\n\
        mask ffffffffffffff00fffffffffffffffffeffffff\n";

    #[test]
    fn unsupported_platform_is_reported_with_advice() {
        let said = problem_of("linux/arm64", "linux/x86_64", &[]).unwrap();
        for word in ["app:1", "linux/arm64", "linux/amd64", "node.platform.arch==arm64"] {
            assert!(said.contains(word), "{word}: {said}");
        }
        assert!(problem_of("windows/amd64", "linux/x86_64", &[]).is_some());
        assert!(problem_of("linux/amd64", "linux/386", &[]).is_some());
    }

    #[test]
    fn supported_platform_is_accepted() {
        for (of, on) in [
            ("linux/amd64", "linux/x86_64"),
            ("linux/386", "linux/x86_64"),
            ("linux/arm", "linux/aarch64"),
            ("/", "linux/x86_64"),
        ] {
            assert_eq!(problem_of(of, on, &[]), None, "{of} on {on}");
        }
    }

    #[test]
    fn image_is_ready_when_its_content_is_stored_and_can_run() {
        let judged =
            |image: serde_json::Value| image_status(&serde_json::from_value(image).unwrap(), &[]);
        let own = normal_arch(std::env::consts::ARCH);
        let other = if own == "arm64" { "amd64" } else { "arm64" };
        let of = |architecture: &str| {
            let layers = serde_json::json!({"Type": "layers", "Layers": ["sha256:00"]});
            serde_json::json!({"Architecture": architecture, "Os": "linux", "RootFS": layers})
        };
        assert_eq!(judged(of(own)), ImageContentAvailability::Ready);
        assert_eq!(judged(of(other)), ImageContentAvailability::WrongPlatform);
        assert_eq!(judged(of("")), ImageContentAvailability::Ready, "it does not say");
        // The containerd image store describes an image like this if its content was never fetched.
        let hollow = serde_json::json!({
            "Id": "sha256:00", "Architecture": "", "Os": "", "RootFS": {"Type": ""}
        });
        assert_eq!(judged(hollow), ImageContentAvailability::NoContent);
        // During a pull, or if the content is for another platform, some fields are missing.
        assert_eq!(
            judged(serde_json::json!({"Id": "sha256:00", "RootFS": {}})),
            ImageContentAvailability::NoContent
        );
    }

    #[test]
    fn an_emulator_runs_its_own_architecture_while_it_is_enabled() {
        let handlers = [AARCH64.to_owned()];
        assert_eq!(problem_of("linux/arm64", "linux/x86_64", &handlers), None);
        assert!(problem_of("linux/s390x", "linux/x86_64", &handlers).is_some());
        let off = [AARCH64.replacen("enabled", "disabled", 1)];
        assert!(problem_of("linux/arm64", "linux/x86_64", &off).is_some());
    }

    #[test]
    fn only_platform_warning_is_parsed() {
        let warning = "The requested image's platform (linux/arm64) does not match the detected host \
                     platform (linux/amd64) and no specific platform was requested";
        assert_eq!(platform_from_warning(&[warning.to_owned()]), Some(platform("linux/arm64")));
        let variant = warning.replace("linux/arm64", "linux/arm/v7");
        assert_eq!(platform_from_warning(&[variant]), Some(platform("linux/arm")));
        assert_eq!(
            platform_from_warning(&["Your kernel does not support swap limit".to_owned()]),
            None
        );
    }
}
