"""Finds the variables that a template reads. It only parses the template, because rendering would run its lookups."""

import ast
import re
from collections.abc import Mapping
from typing import Callable, FrozenSet, Iterable, List, NamedTuple, Optional, Set, Tuple

from jinja2 import Environment, TemplateSyntaxError, nodes

from ..module_utils.picket import Json
from .comments import ends_in_comment
from .mentions import texts_in

Keys = Tuple[str, ...]  # the name of a variable, followed by the keys of a field in it
Scope = FrozenSet[str]  # the names that the template has defined itself

ABSENT = object()
GROUP_NAMES = "group_names"
# These variables have no value of one host, or their fields are recorded by their own names.
NOT_RECORDED = ("groups", "hostvars", "omit", "vars")
# With this first line, a template changes the settings of Jinja, such as its delimiters.
SETTINGS_LINE = re.compile(r"#jinja2:(.*)\n")
LOOKUP_FUNCTIONS = ("lookup", "query", "q")
# These filters and tests accept a variable that is not defined.
DEFAULTING = ("default", "d", "defined", "undefined")


class Use(NamedTuple):
    keys: Keys
    has_default: bool = False

    @property
    def name(self) -> str:
        return self.keys[0]

    def __str__(self) -> str:
        return self.name if self.name == GROUP_NAMES else ".".join(self.keys)

    def value_in(self, variables: Json) -> object:
        """Returns a value that is not rendered, or ABSENT. The fields of group_names say whether the host is in that group."""
        if self.name == GROUP_NAMES and len(self.keys) > 1:
            return self.keys[1] in variables.get(GROUP_NAMES, [])

        value: object = variables
        for key in self.keys:
            if not isinstance(value, Mapping):
                break
            value = value.get(key, ABSENT)
        return value


def parse(text: str) -> nodes.Node:
    """Returns an empty template for an error, which Ansible reports if it renders the text."""
    settings: Json = {"trim_blocks": True}
    try:
        line = SETTINGS_LINE.match(text)
        if line:
            pairs = (pair.partition(":") for pair in line.group(1).split(",") if pair.strip())
            settings.update({key.strip(): ast.literal_eval(value.strip()) for key, _, value in pairs})
            text = text[line.end() :]
        return Environment(extensions=["jinja2.ext.do", "jinja2.ext.loopcontrols"], **settings).parse(text)
    except (TemplateSyntaxError, SyntaxError, TypeError, ValueError):
        return nodes.Template([])


def constant(node: Optional[nodes.Node]) -> Optional[str]:
    return str(node.value) if isinstance(node, nodes.Const) and isinstance(node.value, str) else None


def keys_of(node: nodes.Node, scope: Scope) -> Keys:
    """Returns the keys of an expression such as a.b['c'], and no keys for any other expression."""
    if isinstance(node, nodes.Name):
        return () if node.name in scope else (node.name,)
    if not isinstance(node, (nodes.Getattr, nodes.Getitem)):
        return ()

    key = node.attr if isinstance(node, nodes.Getattr) else constant(node.arg)
    if key is None:
        return ()
    if has_own_variables(node.node, scope):
        return (key,)

    parent = keys_of(node.node, scope)
    return (*parent, key) if parent else ()


def has_own_variables(node: nodes.Node, scope: Scope) -> bool:
    """Reports whether an expression is vars or hostvars[inventory_hostname]."""
    if isinstance(node, nodes.Getitem):
        return keys_of(node.node, scope) == ("hostvars",) and keys_of(node.arg, scope) == ("inventory_hostname",)
    return isinstance(node, nodes.Name) and keys_of(node, scope) == ("vars",)


def tested_group(node: nodes.Node, scope: Scope) -> Optional[str]:
    """Returns db for the expressions "'db' in group_names" and "inventory_hostname in groups.db"."""
    if not isinstance(node, nodes.Compare) or [operand.op for operand in node.ops] not in (["in"], ["notin"]):
        return None

    container = keys_of(node.ops[0].expr, scope)
    if container == (GROUP_NAMES,):
        return constant(node.expr)
    is_group = len(container) == 2 and container[0] == "groups"
    return container[1] if is_group and keys_of(node.expr, scope) == ("inventory_hostname",) else None


def names_in(targets: Iterable[nodes.Node]) -> Scope:
    return frozenset(name.name for target in targets for name in [target, *target.find_all(nodes.Name)] if isinstance(name, nodes.Name))


def passed_names(lookup: nodes.Call) -> Scope:
    """Returns the variables that a template lookup defines with template_vars."""
    passed = next((option.value for option in lookup.kwargs if option.key == "template_vars"), None)
    if isinstance(passed, nodes.Dict):
        return frozenset(filter(None, (constant(pair.key) for pair in passed.items)))
    if isinstance(passed, nodes.Call):  # dict(name=value)
        return frozenset(option.key for option in passed.kwargs)
    return frozenset()


class Usage:
    """The variables of a template, of the values of these variables, and of the templates that it includes by a constant name."""

    def __init__(self, variables: Json, read_template: Callable[[str], str]) -> None:
        """read_template returns the text of an included template, or "" if there is none."""
        self.variables = variables
        self.read_template = read_template
        self.uses: Set[Use] = set()
        self.included: Set[Tuple[str, Scope]] = set()
        self.output = ""  # what the current text has printed so far, with a placeholder for each expression
        self.is_in_file = True  # otherwise the text is the value of a variable, which has no comments

    def add_text(self, text: str, scope: Scope = frozenset(), is_file: bool = True) -> None:
        outer_output = self.output
        was_in_file = self.is_in_file

        self.output = ""
        self.is_in_file = is_file
        self.visit(parse(text), scope)

        self.output = outer_output
        self.is_in_file = was_in_file

    def add_file(self, name: Optional[str], scope: Scope) -> None:
        if name is None or (name, scope) in self.included:
            return
        self.included.add((name, scope))
        self.add_text(self.read_template(name), scope)

    def add_use(self, use: Use) -> None:
        if use in self.uses or use.name in NOT_RECORDED:
            return
        self.uses.add(use)

        if use.name == "ansible_facts" or self.is_set_by_role(use.name):
            return
        for text in texts_in(use.value_in(self.variables)):
            self.add_text(text, is_file=False)

    def is_set_by_role(self, name: str) -> bool:
        """The role's own variables refer to the results of its tasks, which differ between hosts even if the variable does not."""
        return name.startswith("picket_") and name not in self.variables["hostvars"].raw_get(self.variables["inventory_hostname"])

    def visit_all(self, children: Iterable[nodes.Node], scope: Scope) -> Scope:
        for child in children:
            scope = self.visit(child, scope)
        return scope

    def visit(self, node: nodes.Node, scope: Scope) -> Scope:
        """Returns the scope after the node."""
        if isinstance(node, nodes.Expr):
            self.visit_expression(node, scope)
        elif isinstance(node, nodes.Output):
            self.visit_output(node, scope)
        elif isinstance(node, (nodes.Assign, nodes.AssignBlock)):
            self.visit_all(node.iter_child_nodes(exclude=("target",)), scope)
            return scope | names_in([node.target])
        elif isinstance(node, nodes.For):
            self.visit_all([node.iter, *node.else_], scope)
            self.visit_all(node.iter_child_nodes(only=("test", "body")), scope | names_in([node.target]))
        elif isinstance(node, nodes.With):
            self.visit_all(node.values, scope)
            self.visit_all(node.body, scope | names_in(node.targets))
        elif isinstance(node, (nodes.Macro, nodes.CallBlock)):
            self.visit_all(node.iter_child_nodes(exclude=("args",)), scope | names_in(node.args))
        elif isinstance(node, (nodes.Include, nodes.Import, nodes.FromImport, nodes.Extends)):
            self.visit(node.template, scope)
            self.add_file(constant(node.template), scope)
        else:
            return self.visit_all(node.iter_child_nodes(), scope)
        return scope

    def visit_output(self, node: nodes.Output, scope: Scope) -> None:
        """An expression in a comment changes no object."""
        for part in node.nodes:
            if isinstance(part, nodes.TemplateData):
                self.output += part.data
                continue
            if not (self.is_in_file and ends_in_comment(self.output)):
                self.visit(part, scope)
            self.output += "x"

    def visit_expression(self, node: nodes.Expr, scope: Scope) -> None:
        keys = keys_of(node, scope)
        group = tested_group(node, scope)
        has_default = isinstance(node, (nodes.Filter, nodes.Test)) and node.name in DEFAULTING and node.node is not None

        if keys:
            self.add_use(Use(keys))
        elif group:
            self.add_use(Use((GROUP_NAMES, group)))
        elif has_default and keys_of(node.node, scope):
            self.add_use(Use(keys_of(node.node, scope), has_default=True))
            self.visit_all(node.iter_child_nodes(exclude=("node",)), scope)
        elif isinstance(node, nodes.Call):
            self.visit_call(node, scope)
        else:
            self.visit_all(node.iter_child_nodes(), scope)

    def visit_call(self, node: nodes.Call, scope: Scope) -> None:
        self.visit_all(node.iter_child_nodes(exclude=("node",)), scope)
        arguments = [constant(argument) for argument in node.args]

        if isinstance(node.node, nodes.Getattr):
            self.visit_method(node.node, arguments, scope)
        elif isinstance(node.node, nodes.Name) and node.node.name in LOOKUP_FUNCTIONS and arguments:
            plugin = (arguments[0] or "").rpartition(".")[2]
            for term in filter(None, arguments[1:]):
                if plugin == "template":
                    self.add_file(term, passed_names(node))
                elif plugin == "vars":
                    self.add_use(Use((term,), has_default=bool(node.kwargs)))

    def visit_method(self, method: nodes.Getattr, arguments: List[Optional[str]], scope: Scope) -> None:
        """A method reads its whole object, except that get reads one field."""
        key = arguments[0] if method.attr == "get" and arguments else None
        keys = keys_of(nodes.Getattr(method.node, key, "load"), scope) if key else ()
        if keys:
            self.add_use(Use(keys, has_default=True))
        else:
            self.visit(method.node, scope)
