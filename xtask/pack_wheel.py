"""Packs a Linux build of the broker as a wheel, and prints the wheel's path.

The wheel has no Python code. An installer copies the program to the environment's `bin`.
"""

import argparse
import base64
import hashlib
import os
import re
import stat
import subprocess
import zipfile
from pathlib import Path

ARCHITECTURES = {"Advanced Micro Devices X86-64": "x86_64", "AArch64": "aarch64"}
# The libraries that Rust programs link, and that every manylinux system has.
SYSTEM_LIBRARY = re.compile(r"(lib(c|m|dl|rt|util|pthread|gcc_s)|ld-linux-[\w-]+)\.so\.\d")


def platform_tag(program: Path, oldest_glibc: str) -> str:
    """Reads the architecture and the required glibc from the program itself."""
    command = ["readelf", "--wide", "--file-header", "--dynamic", "--version-info", str(program)]
    elf = subprocess.check_output(command, text=True, env=os.environ | {"LC_ALL": "C"})
    machine = re.findall(r"Machine: +(.+)", elf)[0]
    if machine not in ARCHITECTURES:
        raise SystemExit(f"{program} is for {machine}: a wheel needs x86-64 or arm64")
    architecture = ARCHITECTURES[machine]
    libraries = re.findall(r"\(NEEDED\).*\[(.+)\]", elf)
    if not all(SYSTEM_LIBRARY.fullmatch(library) for library in libraries):
        # This tag promises nothing about other machines.
        return f"linux_{architecture}"
    versions = [oldest_glibc, *re.findall(r"Name: GLIBC_(2\.\d+)", elf)]
    if "GLIBC_ABI_DT_RELR" in elf:
        versions.append("2.36")
    minor = max(int(version.split(".")[1]) for version in versions)
    return f"manylinux_2_{minor}_{architecture}"


def metadata(version: str) -> str:
    return f"""\
Metadata-Version: 2.4
Name: queen-broker
Version: {version}
Summary: The Queen message broker and its command line
License-Expression: Apache-2.0
License-File: LICENSE
Description-Content-Type: text/markdown

Installs the program `queen`. `queen dev` starts a broker for this machine.
"""


def record_line(name: str, content: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
    return f"{name},sha256={digest},{len(content)}\n"


def pack(program: Path, version: str, platform: str, out: Path) -> Path:
    stem = f"queen_broker-{version}"
    tag = f"py3-none-{platform}"
    script = f"{stem}.data/scripts/queen"
    info = f"{stem}.dist-info"
    header = f"Wheel-Version: 1.0\nGenerator: queen-xtask\nRoot-Is-Purelib: false\nTag: {tag}\n"
    files = {
        script: program.read_bytes(),
        f"{info}/licenses/LICENSE": (Path(__file__).parents[1] / "LICENSE").read_bytes(),
        f"{info}/METADATA": metadata(version).encode(),
        f"{info}/WHEEL": header.encode(),
    }
    record = "".join(record_line(name, content) for name, content in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    path = out / f"{stem}-{tag}.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for name, content in files.items():
            # Its default date is constant, so the same program gives the same wheel.
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (stat.S_IFREG | (0o755 if name == script else 0o644)) << 16
            wheel.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("out", type=Path, help="the directory for the wheel")
    parser.add_argument("--version", required=True)
    parser.add_argument("--oldest-glibc", required=True, help="the tag never names an older one")
    args = parser.parse_args()
    print(pack(args.program, args.version, platform_tag(args.program, args.oldest_glibc), args.out))


if __name__ == "__main__":
    main()
