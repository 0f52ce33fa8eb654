"""Checks manifests on the controller with `picket check`."""

from pathlib import Path
from typing import Iterator, List, NamedTuple, Sequence, Tuple

from ..module_utils.picket import Json, PicketError
from .controller import run_on_controller

# Keeps a command line below the limit of the operating system.
FILES_PER_COMMAND = 500


class Source(NamedTuple):
    """A file of the controller, decrypted and rendered. A confidential file's content must not reach the output."""

    path: Path
    content: bytes
    confidential: bool
    from_open_template: bool = False  # it is confidential only because a variable could be a password


def run_check(command: str, paths: Sequence[str], stdin: bytes = b"") -> List[Json]:
    # With --node-labels, picket does not contact the fleet of the controller's kubeconfig.
    argv = [command, "check", "--node-labels=kubernetes.io/os=linux", "--output=json", *paths]
    files = run_on_controller(argv, stdin).json()["files"]
    if files[0].get("converted"):
        raise PicketError(f"{files[0]['file']} is a compose file. Move its project, and list it in picket_compose_projects (projects)")
    return [{**finding, "file": file["file"]} for file in files for finding in file["findings"]]


def open_findings(command: str, paths: List[str]) -> Iterator[Tuple[str, str]]:
    for start in range(0, len(paths), FILES_PER_COMMAND):
        for finding in run_check(command, paths[start : start + FILES_PER_COMMAND]):
            place = finding["file"] + (f":{finding['line']}" if "line" in finding else "")
            yield finding["severity"], ": ".join(filter(None, [place, finding.get("object"), finding.get("field"), finding["message"]]))


def confidential_findings(command: str, source: Source) -> Iterator[Tuple[str, str]]:
    """Gives only line numbers, because a message or the name of a field can quote the file."""
    advice = "pass the decrypted or rendered file to: picket check -"
    findings = run_check(command, ["-"], source.content)
    lines = [str(finding.get("line", "?")) for finding in findings if finding["severity"] == "error"]
    if lines:
        yield "error", f"{source.path} has errors in line {', '.join(lines)}. To see them, {advice}"
    elif findings:
        yield "warning", f"{source.path}: to see the warnings, {advice}"


def check(command: str, sources: List[Source]) -> List[str]:
    """Returns the warnings, and raises the errors."""
    findings = list(open_findings(command, [str(source.path) for source in sources if not source.confidential]))
    for source in sources:
        if source.confidential:
            findings += confidential_findings(command, source)
    errors = [text for severity, text in findings if severity == "error"]
    if errors:
        raise PicketError("No manifest was copied. " + errors[0], errors)
    return [text for _, text in findings]
