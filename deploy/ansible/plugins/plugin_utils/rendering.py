"""Reads, decrypts and renders the files of the controller."""

import json
from pathlib import Path
from typing import Any, Dict, List, Sequence

from ansible.errors import AnsibleError
from ansible.parsing.vault import is_encrypted
from ansible.release import __version__ as ansible_version

from ..module_utils.picket import Json, PicketError
from . import sources
from .check import Source
from .differences import HostValues, check_before_rendering
from .usage import Usage, Use

# Before ansible-core 2.19, the template lookup turns JSON into data. Later versions deprecate the option that prevents it.
RENDER_AS_TEXT = {"convert_data": False} if tuple(map(int, ansible_version.split(".")[:2])) < (2, 19) else {}


class Reader:
    """Reads files for the task of an action plugin."""

    def __init__(self, action: Any, variables: Json, absent_doors: Sequence[str] = ()) -> None:
        """absent_doors are the fleet's doors that do not run the task."""
        self.action, self.variables, self.absent_doors = action, variables, list(absent_doors)
        self.host_values = HostValues(variables)
        self.warnings: List[str] = []

    def resolve(self, path: str) -> Path:
        return Path(self.action._loader.get_basedir(), path).absolute()

    def names(self, root: Path, projects: List[str]) -> List[str]:
        """Returns the files of root that belong on the doors."""
        others = [*sources.inventory_paths(self.variables), *projects]
        try:
            return sources.select(root, [self.resolve(path) for path in others if path])
        except OSError as error:
            raise PicketError(f"Cannot read {error.filename} on the controller: {error.strerror}. Check picket_manifests (src)") from None

    def read_all(self, root: Path, projects: List[str]) -> Dict[str, Source]:
        """Returns the files by their names on the host."""
        files = {}
        names = self.names(root, projects)
        for name in names:
            stem = name[: -len(sources.TEMPLATE_SUFFIX)]
            if not sources.is_template(name):
                files[name] = self.read(root / name)
            elif stem in names:
                raise PicketError(f"{root / name} is a template for {stem}, which exists too. Remove one of these files")
            else:
                files[stem] = self.render_for_all_hosts(self.read(root / name))
        return files

    def read(self, path: Path) -> Source:
        if not path.is_file():
            raise PicketError(f"{path} is neither a regular file nor a link to one. Remove it")
        content = path.read_bytes()
        if not is_encrypted(content):
            return Source(path, content, confidential=False)
        try:
            plaintext, _ = self.action._loader._get_file_contents(str(path))  # get_real_file would write it to disk
        except AnsibleError as error:
            raise PicketError(f"Cannot decrypt {path}: {error}. Pass its password, for example with --ask-vault-pass") from None

        # Since ansible-core 2.19, the plaintext is a subclass of bytes with tags, which the YAML library refuses.
        return Source(path, bytes(memoryview(plaintext)), confidential=True)

    def render_for_all_hosts(self, template: Source) -> Source:
        """Renders a template only with the variables of this host, because its lookups can have effects, such as creating a password."""
        uses = self.uses_of(template)
        self.warnings += check_before_rendering(template._replace(uses=uses), self.host_values, self.absent_doors)

        content = self.render(template)
        return Source(template.path, content, confidential=True, from_open_template=not template.confidential, uses=uses)

    def uses_of(self, template: Source) -> List[Use]:
        usage = Usage(self.variables, lambda name: self.read_included(name, template.path.parent))
        usage.add_text(template.content.decode(errors="replace"))
        return sorted(usage.uses)

    def read_included(self, name: str, beside: Path) -> str:
        """Returns "" for a file that cannot be read. Ansible reports that if the template needs the file."""
        search_path = [str(beside), *self.variables.get("ansible_search_path", [])]
        try:
            path = self.action._loader.path_dwim_relative_stack(search_path, "templates", name)
            return self.read(Path(path)).content.decode(errors="replace")
        except (AnsibleError, OSError, PicketError):
            return ""

    def lookup(self, path: Path, variables: Json) -> Any:
        action = self.action
        plugin = action._shared_loader_obj.lookup_loader.get("ansible.builtin.template", loader=action._loader, templar=action._templar)
        return plugin.run([str(path)], variables=variables, **RENDER_AS_TEXT)[0]

    def render(self, template: Source) -> bytes:
        try:
            text = self.lookup(template.path, self.variables)
        except Exception as error:  # a filter can raise any error, whose text may quote the template
            detail = ". Correct it with: ansible-vault edit" if template.confidential else f": {error}"
            raise PicketError(f"{template.path} has a Jinja error{detail}") from None
        if template.confidential and not text:
            raise PicketError(f"{template.path} renders to nothing. Correct it with: ansible-vault edit")
        if isinstance(text, (dict, list)):  # the template is a single expression
            text = json.dumps(text)
        return str(text or "").encode(errors="surrogateescape")
