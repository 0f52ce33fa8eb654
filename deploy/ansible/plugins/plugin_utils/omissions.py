"""Describes the work that a run of the role leaves undone, because of its hosts or its tags."""

from typing import Iterator, List

from ..module_utils.picket import STANDARD_LABELS, Json, shortlist
from .placement import Settings
from .survey import Survey


def absent_hosts(survey: Survey) -> Iterator[str]:
    advice = "Remove them from the inventory, or add them with a run without --tags"
    strangers = [host.name for host in survey.batch if not survey.is_in_fleet(host)]
    if strangers:
        yield f"Not in the fleet: {shortlist(strangers, 20)}. {advice}"

    unidentified = survey.inventory.unidentified_hosts
    surplus = len(unidentified) - len(survey.inventory.unclaimed_nodes)
    if surplus > 0 and any(host.name in unidentified for host in survey.batch):
        yield f"Not in the fleet: {surplus} of {shortlist(sorted(unidentified), 20)}, whose names in the fleet are unknown. {advice}"


def missing_labels(survey: Survey, variables: Json) -> Iterator[str]:
    settings = Settings(variables)
    hosts = []
    for host in survey.batch:
        present = survey.inventory.node_labels.get(survey.inventory.node_of(host))
        if present is None or settings.labels_need_facts(host.name):
            continue
        wanted = [f"{key}={value}" for key, value in settings.labels(host.name).items() if value is not None and key not in STANDARD_LABELS]
        missing = [label for label in wanted if label not in present.split(",")]
        if missing:
            hosts.append(f"{host.name} ({', '.join(missing)})")
    if hosts:
        yield f"These hosts lack labels of the inventory, which only a run without --tags sets: {shortlist(hosts)}"


def without_door(doors: List[str], work: List[str], variables: Json) -> Iterator[str]:
    has_run_on_door = any("picket_entry" in variables["hostvars"][door] for door in doors)
    if work and not has_run_on_door:
        yield f"The role has run on no door so far ({shortlist(doors) or 'none is known'}), and only on a door does it {' and '.join(work)}"


def describe(survey: Survey, variables: Json) -> Iterator[str]:
    options = survey.options
    if options["only_doors"]:
        yield from absent_hosts(survey)
        yield from missing_labels(survey, variables)
    if options["pushes"]:
        yield from without_door(survey.doors(), options["work_on_doors"], variables)
    elif options["work_on_doors"]:
        yield f"This run does not {' or '.join(options['work_on_doors'])}, because it lacks the tag picket_manifests"
