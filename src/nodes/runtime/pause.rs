//! The image of the pause container, which holds the network namespace of a multi-container task: one program of about
//! 129 bytes that waits forever. It is generated here, so that nothing has to be pulled.

use super::Error;

/// The name of the pause container's image in the Docker Engine.
pub(super) const IMAGE: &str = "swarm-pause:1";
/// The repository and tag of the pause container's image.
pub(super) const NAME: (&str, &str) = ("swarm-pause", "1");
/// The path of the executable in the pause container's image.
pub(super) const PROGRAM: &str = "/pause";

/// The ELF machine number and the machine code of the pause container's executable for this architecture.
#[cfg(target_arch = "x86_64")]
const CODE: (u16, &[u8]) = (
    62,
    &[
        0xb8, 34, 0, 0, 0, // mov eax, 34: pause()
        0x0f, 0x05, // syscall
        0xeb, 0xf7, // jmp to the first instruction
    ],
);
/// The ELF machine number and the machine code of the pause container's executable for this architecture.
#[cfg(target_arch = "aarch64")]
const CODE: (u16, &[u8]) = (
    183,
    &[
        0x00, 0x00, 0x80, 0xd2, // mov x0, 0
        0x01, 0x00, 0x80, 0xd2, // mov x1, 0
        0x02, 0x00, 0x80, 0xd2, // mov x2, 0
        0x03, 0x00, 0x80, 0xd2, // mov x3, 0
        0x28, 0x09, 0x80, 0xd2, // mov x8, 73: ppoll() of nothing, without a limit
        0x01, 0x00, 0x00, 0xd4, // svc 0
        0xfa, 0xff, 0xff, 0x17, // b to the first instruction
    ],
);
/// Placeholder for architectures for which there is no pause executable.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
const CODE: (u16, &[u8]) = (0, &[]);

/// The virtual address at which the kernel loads the pause container's executable.
const ELF_LOAD_ADDRESS: u64 = 0x40_0000;
/// The sizes in bytes of the ELF file header and of the program header of the file's only loadable segment.
const ELF_HEADER_SIZES: (u16, u16) = (64, 56);

/// Builds the pause container's executable as an ELF file.
fn program() -> Vec<u8> {
    let (machine, code) = CODE;
    let (file, segment) = ELF_HEADER_SIZES;
    let start = u64::from(file) + u64::from(segment);
    let length = start + code.len() as u64;
    let mut elf = vec![0x7f, b'E', b'L', b'F', 2, 1, 1];
    elf.resize(16, 0);
    let short =
        |elf: &mut Vec<u8>, all: &[u16]| elf.extend(all.iter().flat_map(|it| it.to_le_bytes()));
    let word = |elf: &mut Vec<u8>, it: u32| elf.extend(it.to_le_bytes());
    let long =
        |elf: &mut Vec<u8>, all: &[u64]| elf.extend(all.iter().flat_map(|it| it.to_le_bytes()));
    short(&mut elf, &[2, machine]);
    word(&mut elf, 1);
    long(&mut elf, &[ELF_LOAD_ADDRESS + start, u64::from(file), 0]);
    word(&mut elf, 0);
    short(&mut elf, &[file, segment, 1, 0, 0, 0]);
    // One segment that can be read and executed: the whole file.
    word(&mut elf, 1);
    word(&mut elf, 5);
    long(&mut elf, &[0, ELF_LOAD_ADDRESS, ELF_LOAD_ADDRESS, length, length, 0x1_0000]);
    elf.extend(code);
    elf
}

/// Builds the tar archive with the pause image's files, which the engine imports.
pub(super) fn archive() -> Result<Vec<u8>, Error> {
    if CODE.1.is_empty() {
        let text = "tasks with several containers need a host with x86_64 or aarch64";
        return Err(Error::Permanent(text.to_owned()));
    }
    let program = program();
    let mut header = tar::Header::new_ustar();
    header.set_mode(0o755);
    header.set_size(program.len() as u64);
    let mut archive = tar::Builder::new(Vec::new());
    archive
        .append_data(&mut header, PROGRAM.trim_start_matches('/'), program.as_slice())
        .and_then(|()| archive.into_inner())
        .map_err(|error| Error::Permanent(format!("cannot build the image {IMAGE}: {error}")))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn the_program_waits_until_it_is_killed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pause");
        std::fs::write(&path, program()).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        let mut running = Command::new(&path).spawn().unwrap();
        assert_eq!(running.try_wait().unwrap(), None);
        running.kill().unwrap();
        assert_eq!(running.wait().unwrap().code(), None, "killed, not ended by itself");
    }
}
