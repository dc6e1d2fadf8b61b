"""The library's modules do not import each other in a cycle at run time."""

import ast
from graphlib import TopologicalSorter
from pathlib import Path

import queen_client

ROOT = Path(queen_client.__file__).parent


def imports(node):
    """The relative imports, also those in functions, but not those that only a type checker follows."""
    if isinstance(node, ast.ImportFrom) and node.level:
        yield node
    is_for_types = isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"
    for child in node.orelse if is_for_types else ast.iter_child_nodes(node):
        yield from imports(child)


def imported_files(path):
    for node in imports(ast.parse(path.read_text())):
        source = path.parents[node.level - 1].joinpath(*(node.module or "").split("."))
        for it in node.names:
            candidates = source / f"{it.name}.py", source.with_suffix(".py"), source / "__init__.py"
            yield next(file for file in candidates if file.is_file())


def test_there_is_no_import_cycle():
    TopologicalSorter({path: set(imported_files(path)) for path in ROOT.rglob("*.py")}).prepare()
