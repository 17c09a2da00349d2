"""Defines the wheel: for build-wheel, which has a ready binary, and as pip's backend (PEP 517).

maturin could serve only pip, because it cannot package the profile-guided binary of a release.
"""

from __future__ import annotations

import json
import shutil
import stat
import subprocess
import sys
import sysconfig
import tempfile
from base64 import urlsafe_b64encode
from hashlib import sha256
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]

METADATA = """\
Metadata-Version: 2.1
Name: ottla
Version: {version}
Summary: A Kafka-compatible broker for tests, with a pytest fixture
License: MIT OR Apache-2.0
Classifier: Framework :: Pytest
Requires-Python: >=3.9
"""

WHEEL = """\
Wheel-Version: 1.0
Generator: ottla
Root-Is-Purelib: false
Tag: {tag}
"""


def record_line(path: str, content: bytes) -> str:
    """A file's line in the wheel's RECORD."""
    digest = urlsafe_b64encode(sha256(content).digest()).rstrip(b"=").decode()
    return f"{path},sha256={digest},{len(content)}\n"


def write_wheel(binary: Path, notices: Path, version: str, platform: str, directory: Path) -> str:
    """Writes the package beside this file, with `binary` as its command. Returns the file's name."""
    name = f"ottla-{version}"
    tag = f"py3-none-{platform}"
    command = f"{name}.data/scripts/ottla"
    info = f"{name}.dist-info"
    files = {f"ottla/{path.name}": path.read_bytes() for path in sorted(HERE.glob("ottla/*.py"))}
    files["ottla/py.typed"] = b""
    files[command] = binary.read_bytes()
    for licence in [*sorted(ROOT.glob("LICENSE-*")), notices]:
        files[f"{info}/{licence.name}"] = licence.read_bytes()
    files[f"{info}/METADATA"] = METADATA.format(version=version).encode()
    files[f"{info}/WHEEL"] = WHEEL.format(tag=tag).encode()
    files[f"{info}/entry_points.txt"] = b"[pytest11]\nottla = ottla.pytest_plugin\n"
    record = "".join(record_line(path, content) for path, content in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()

    with ZipFile(directory / f"{name}-{tag}.whl", "w") as wheel:
        for path, content in files.items():
            entry = ZipInfo(path)
            entry.external_attr = (stat.S_IFREG | (0o755 if path == command else 0o644)) << 16
            wheel.writestr(entry, content, ZIP_DEFLATED)
    return f"{name}-{tag}.whl"


def output(*command: str | Path) -> bytes:
    """Runs a command in the checkout, whose rust-toolchain.toml selects the compiler."""
    return subprocess.check_output(command, cwd=ROOT)


def compile_binary(profile: str) -> Path:
    options = ["--locked", "--profile", profile, "-p", "ottla", "--bin", "ottla"]
    lines = output("cargo", "build", *options, "--message-format=json-render-diagnostics")
    messages = map(json.loads, lines.splitlines())
    return next(Path(it["executable"]) for it in messages if it.get("executable"))


def platform_tag(host: str) -> str:
    """The tag of a binary that was compiled on this machine, for the Rust target `host`."""
    if sys.platform == "darwin":
        # Python's own tag may name both processors, or a version that pip does not accept.
        return "macosx_11_0_arm64" if host.startswith("aarch64") else "macosx_10_12_x86_64"
    return sysconfig.get_platform().replace("-", "_").replace(".", "_")


def build_wheel(
    wheel_directory: str,
    config_settings: dict[str, str] | None = None,
    metadata_directory: str | None = None,
) -> str:
    """Compiles with the cargo profile `quick`, or with that of `--config-settings profile=NAME`."""
    if sys.platform == "win32":
        sys.exit("Ottla does not run on Windows: use WSL, or the image from `docker build .`")
    if not shutil.which("cargo"):
        sys.exit("Ottla is compiled from source: install a C compiler, and Rust from rustup.rs")
    binary = compile_binary((config_settings or {}).get("profile", "quick"))
    version = output(binary, "--version").decode().split()[1]
    host = output("rustc", "--print", "host-tuple").decode().strip()
    with tempfile.TemporaryDirectory() as scratch:
        notices = Path(scratch, "THIRD-PARTY-NOTICES")
        notices.write_bytes(output(sys.executable, "-X", "utf8", "release/notices", host))
        return write_wheel(binary, notices, version, platform_tag(host), Path(wheel_directory))


class UnsupportedOperation(Exception):
    """Tells a frontend to build the wheel from the checkout instead (PEP 517)."""


def build_sdist(sdist_directory: str, config_settings: dict[str, str] | None = None) -> str:
    raise UnsupportedOperation("the repository is Ottla's source distribution: build a wheel")
