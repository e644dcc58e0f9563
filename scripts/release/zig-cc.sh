#!/bin/bash
# The C compiler and the linker of scripts/release/zig-cargo.sh: runs `zig cc` for ZIG_TARGET. zig has the C libraries of all targets,
# so no SDK is needed. Arguments for other tools are translated or dropped.
set -euo pipefail
arguments=()
while [ $# -gt 0 ]; do
    case $1 in
    -arch | -isysroot) shift ;;
    --target=* | -mmacosx-version-min=* | -liconv | -Wl,--fix-cortex-a53-843419) ;;
    -lgcc_s) arguments+=(-lunwind) ;;
    # For musl, zig adds its own start files.
    *crt1.o | crt[in].o | crtbegin*.o | crtend*.o | -nostartfiles | -nodefaultlibs) ;;
    /OUT:*)
        # Microsoft's C runtime has these three symbols, and MinGW's does not. Nothing reads the two variables.
        printf '%s\n' 'void *type_info __asm__("??_7type_info@@6B@");' 'int _fltused;' \
            '__asm__(".globl __chkstk\n__chkstk: jmp ___chkstk_ms");' >"${1#/OUT:}.c"
        arguments+=(-o "${1#/OUT:}" "${1#/OUT:}.c") ;;
    /STACK:*) arguments+=("-Wl,--stack,${1#/STACK:}") ;;
    /LIBPATH:*) arguments+=("-L${1#/LIBPATH:}") ;;
    /NOLOGO | /NXCOMPAT | /DEBUG* | /OPT:* | /PDBALTPATH:* | /NATVIS:* | /defaultlib:* | legacy_stdio_definitions.lib) ;;
    synchronization.lib) arguments+=(-lapi-ms-win-core-synch-l1-2-0) ;;
    /*) arguments+=("$1") ;;
    *.lib) arguments+=("-l${1%.lib}") ;;
    *) arguments+=("$1") ;;
    esac
    shift
done
exec zig cc -target "$ZIG_TARGET" -fno-sanitize=undefined "${arguments[@]}"
