"""A contract for import-linter that lists what pure code may import, instead of what it may not.

A list of forbidden modules always misses one; the list of the allowed ones is short. Every module
below `pure_modules` may import the pure packages of its own service and `allowed_modules`, nothing
else. As these are pure themselves, only direct imports have to be looked at.
"""

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, fields, output
from importlinter.application.contract_utils import AlertLevel, remove_ignored_imports
from importlinter.domain.helpers import module_expressions_to_modules
from importlinter.domain.imports import Module


class PureContract(Contract):
    type_name = "pure"

    pure_modules = fields.SetField(subfield=fields.ModuleExpressionField())
    allowed_modules = fields.SetField(subfield=fields.ModuleField())
    ignore_imports = fields.SetField(subfield=fields.ImportExpressionField(), required=False)

    # import-linter gives the signature.
    def check(self, graph: ImportGraph, verbose: bool, **_: object) -> ContractCheck:  # noqa: ARG002
        remove_ignored_imports(graph, self.ignore_imports, AlertLevel.ERROR)  # type: ignore[arg-type]
        roots = module_expressions_to_modules(graph, self.pure_modules)  # type: ignore[arg-type]
        violations = []
        for root in sorted(roots, key=str):
            own = (each for each in roots if each.root_package_name == root.root_package_name)
            allowed = {*own, *self.allowed_modules}  # type: ignore[misc]
            for importer in sorted({root.name} | graph.find_descendants(root.name)):
                for imported in sorted(graph.find_modules_directly_imported_by(importer)):
                    if not any(Module(imported).is_in_package(package) for package in allowed):
                        details = graph.get_import_details(importer=importer, imported=imported)
                        lines = sorted(detail["line_number"] for detail in details)
                        violations.append((importer, imported, lines))
        return ContractCheck(kept=not violations, metadata={"violations": violations})

    def render_broken_contract(self, check: ContractCheck) -> None:
        for importer, imported, lines in check.metadata["violations"]:
            where = ", ".join(f"l.{line}" for line in lines)
            output.print_error(
                f"{importer} must stay pure, but imports {imported} ({where})", bold=False
            )
        output.new_line()
