#!/usr/bin/env bash
# Zig as the C compiler and linker for macOS. It has its own name for the target. It takes no list of exports, which only a shared library
# of a dependency has: ketcd does not use that one.
arguments=()
while [ $# -gt 0 ]; do
    case $1 in
        --target=*) ;;
        -Wl,-exported_symbols_list) shift ;;
        *) arguments+=("$1") ;;
    esac
    shift
done
exec zig cc -target aarch64-macos.11.0 -fno-sanitize=undefined -I "$STUBS" -F "$STUBS" -L "$STUBS" "${arguments[@]}"
