"""Generates the mutants of a source file with mutmut, and applies one to the running process."""

import functools
import importlib
import inspect
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import libcst
from mutmut.mutation.file_mutation import Mutation, create_mutations
from mutmut.mutation.mutators import mutation_operators


def remove_effect(statement: libcst.BaseSmallStatement) -> Iterator[libcst.Pass]:
    """Remove a statement that calls a function or changes an object. mutmut has no such operator."""
    match statement:
        case (
            libcst.Expr(value=libcst.Call())
            | libcst.Assign(targets=[*_, libcst.AssignTarget(target=libcst.Attribute() | libcst.Subscript())])
            | libcst.AugAssign()
            | libcst.Del()
        ):
            yield libcst.Pass()


mutation_operators.append((libcst.BaseSmallStatement, "statement", remove_effect))


class Mutant(NamedTuple):
    """One change to a function. `name` has no line number, so that it stays the same when other code moves."""

    name: str
    path: Path
    function: str
    mutation: Mutation

    @property
    def lines(self) -> range:
        """The changed lines."""
        return range(self.mutation.source_span.start_line, self.mutation.source_span.end_line + 1)

    def apply(self) -> None:
        """Replace the function's code in place, so that every reference to the function runs the mutant."""
        mutation = self.mutation
        mutated = mutation.contained_by_top_level_function.deep_replace(mutation.original_node, mutation.mutated_node)
        owner = libcst.ClassDef(libcst.Name("Owner"), libcst.IndentedBlock([mutated]))
        code = compile(libcst.Module([owner]).code, self.path, "exec")
        for name in ("Owner", mutated.name.value):
            code = next(each for each in code.co_consts if inspect.iscode(each) and each.co_name == name)
        module = importlib.import_module(".".join(self.path.with_suffix("").parts))
        function = functools.reduce(getattr, self.function.split("."), module)
        function = getattr(function, "__func__", function)
        # A mutant without the call of `super` must still have its cell.
        function.__code__ = code.replace(co_freevars=function.__code__.co_freevars)


def generate_mutants(path: Path) -> Iterator[Mutant]:
    """Yield the mutants of the bodies of a file's functions and methods."""
    module, mutations, _, _ = create_mutations(str(path), path.read_text())
    functions = {node: node.name.value for node in module.body if isinstance(node, libcst.FunctionDef)}
    for owner in module.body:
        if isinstance(owner, libcst.ClassDef):
            methods = (node for node in owner.body.body if isinstance(node, libcst.FunctionDef))
            functions |= {node: f"{owner.name.value}.{node.name.value}" for node in methods}
    seen: Counter[str] = Counter()
    for mutation in mutations:
        definition = mutation.contained_by_top_level_function
        if definition not in functions or _changes_default(mutation):
            continue
        old, new = (" ".join(module.code_for_node(n).split()) for n in (mutation.original_node, mutation.mutated_node))
        name = f"{functions[definition]}: {old} -> {new}"
        seen[name] += 1
        yield Mutant(f"{name} #{seen[name]}", path, functions[definition], mutation)


def _changes_default(mutation: Mutation) -> bool:
    """A default is not part of a function's code."""
    parameters = mutation.contained_by_top_level_function.params
    return any(each.default is mutation.original_node for each in (*parameters.params, *parameters.kwonly_params))
