#!/bin/sh
# Compiles test executables without optimization, which takes a quarter of the time. Cargo's profiles cannot
# tell a crate's unit tests from its library, so `cargo xtask test` makes this script its RUSTC_WRAPPER.
case "$CARGO_PKG_NAME: $* " in
  # These tests would lose more time running than they gain compiling.
  queen-cipher:* | queen-qlog:* | queen-store:*) ;;
  *" --test "*) set -- "$@" -C opt-level=0 ;;
esac
exec ${NEXT_RUSTC_WRAPPER:+"$NEXT_RUSTC_WRAPPER"} "$@"
