#!/bin/sh
# Gives each crate an output directory of its own. In a shared one, rustdoc takes a lock and merges the search
# index of all crates, so `cargo xtask ci` would use one core for most of its documentation check.
previous=
for argument do
  shift
  if [ "$previous" = -o ]; then set -- "$@" "$argument/checked/$CARGO_PKG_NAME"; else set -- "$@" "$argument"; fi
  previous=$argument
done
exec rustdoc "$@"
