#!/bin/sh
# A rustc wrapper that adds the coverage instrumentation libFuzzer needs: edge counters and comparison tracing. The
# flags use -C instead of -Z so that a stable compiler accepts them.
# `cargo xtask fuzz` applies it to the workspace's crates only, so dependencies are shared with other builds. The
# decoders of prost and postcard are generic and compiled into our crates, so they are instrumented too.
case " $* " in
# A build script is linked without libFuzzer, which defines the hooks.
*" --crate-name build_script_"*) exec "$@" ;;
esac
exec "$@" \
    -Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares
