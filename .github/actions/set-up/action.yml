name: Set up
description: Adds the tools that our commands cannot install to a container of the Rust image

runs:
  using: composite
  steps:
    - run: .ci/prepare build
      shell: bash
    # Debian 12 has an older Node.js than the library supports.
    - uses: actions/setup-node@v6
      with:
        node-version: 20
    - uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
