name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  tag:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: .ci/release notes "$GITHUB_REF_NAME"

  ci:
    needs: tag
    uses: ./.github/workflows/ci.yml
    with:
      full: true

  pack:
    needs: tag
    strategy:
      matrix:
        include:
          - { name: x86-64, options: --target x86-64, files: "*x86_64*" }
          - { name: arm64, options: --target arm64, files: "*aarch64*" }
          - { name: libraries, options: --libraries, files: "*" }
    name: pack (${{ matrix.name }})
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/set-up
      - run: cargo xtask dist ${{ matrix.options }}
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.name }}
          path: target/packages/${{ matrix.files }}
          if-no-files-found: error

  publish:
    needs: [ci, pack]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          path: target/packages
          merge-multiple: true
      - run: sudo .ci/prepare images
      - run: sudo .ci/release images "$GITHUB_REF_NAME"
      - if: vars.IMAGE_REGISTRY != ''
        run: .ci/release push "$GITHUB_REF_NAME"
        env:
          IMAGE_REGISTRY: ${{ vars.IMAGE_REGISTRY }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER || github.actor }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN || github.token }}
      - run: .ci/release publish "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
