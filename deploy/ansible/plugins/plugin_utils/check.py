"""Checks manifests on the controller with `picket check`."""

import re
from pathlib import Path
from typing import Iterator, List, NamedTuple, Sequence, Tuple

from ..module_utils.directory import digest
from ..module_utils.picket import Json, PicketError
from . import shared
from .controller import run_on_controller
from .usage import Use

# Keeps a command line below the limit of the operating system.
FILES_PER_COMMAND = 500
QUOTATION = re.compile(r'"(\\.|[^"\\])*"')


class Source(NamedTuple):
    """A file of the controller, decrypted and rendered. A confidential file's content must not reach the output."""

    path: Path
    content: bytes
    confidential: bool
    from_open_template: bool = False  # it is confidential only because a variable could be a password
    uses: Sequence[Use] = ()  # the variables that its template reads


def run_check(command: str, paths: Sequence[str], stdin: bytes = b"") -> List[Json]:
    # With --node-labels, picket does not contact the fleet of the controller's kubeconfig.
    argv = [command, "check", "--node-labels=kubernetes.io/os=linux", "--output=json", *paths]
    files = run_on_controller(argv, stdin).json()["files"]
    if files[0].get("converted"):
        raise PicketError(f"{files[0]['file']} is a compose file. Move its project, and list it in picket_compose_projects (projects)")
    return [{**finding, "file": file["file"]} for file in files for finding in file["findings"]]


def describe(place: str, finding: Json) -> str:
    line = f":{finding['line']}" if "line" in finding else ""
    return ": ".join(filter(None, [place + line, finding.get("object"), finding.get("field"), finding["message"]]))


def open_findings(command: str, paths: List[str]) -> Iterator[Tuple[str, str]]:
    for start in range(0, len(paths), FILES_PER_COMMAND):
        for finding in run_check(command, paths[start : start + FILES_PER_COMMAND]):
            yield finding["severity"], describe(finding["file"], finding)


def may_quote_secret(finding: Json) -> bool:
    """An error that belongs to no object can quote any line of the file."""
    if "object" not in finding:
        return bool(finding["severity"] == "error")
    return bool(finding["object"].startswith("secret/"))


def without_quotations(finding: Json) -> Json:
    """A quoted argument can have a vaulted password."""
    return {**finding, "message": QUOTATION.sub('"***"', finding["message"])}


def confidential_findings(command: str, source: Source, show_templates: bool) -> Iterator[Tuple[str, str]]:
    """Gives only line numbers unless the user has allowed more, because a message or the name of a field can quote the file."""
    hidden = []
    for finding in run_check(command, ["-"], source.content):
        if show_templates and source.from_open_template and not may_quote_secret(finding):
            yield finding["severity"], describe(f"{source.path}, as rendered", without_quotations(finding))
        else:
            hidden.append(finding)

    if not source.from_open_template:
        advice = f"run: ansible-vault view {source.path} | picket check -"
    elif show_templates or all(map(may_quote_secret, hidden)):
        advice = "which may quote a Secret, render the file with the module ansible.builtin.template, and run picket check on the result"
    else:
        advice = "run once without --diff, and with -e picket_diff_templates=true (diff_templates)"
    lines = [str(finding.get("line", "?")) for finding in hidden if finding["severity"] == "error"]
    if lines:
        yield "error", f"{source.path} has errors in line {', '.join(lines)}. To see them, {advice}"
    elif hidden:
        yield "warning", f"{source.path}: to see the warnings, {advice}"


def check(command: str, sources: List[Source], show_templates: bool) -> List[str]:
    """Returns the warnings, and raises the errors."""
    digests = {str(source.path): digest(source.content) for source in sources if not source.confidential}
    findings = shared.first_value([command, digests], lambda: list(open_findings(command, list(digests))))
    for source in sources:
        if source.confidential:
            findings += confidential_findings(command, source, show_templates)
    errors = [text for severity, text in findings if severity == "error"]
    if errors:
        raise PicketError("No manifest was copied. " + errors[0], errors)
    return [text for _, text in findings]
