"""Finds the functions that are marked with @runs, and checks that each runs an effect of the app."""

from ...actors.app import App
from ...actors.effect import effects_run_by
from ..builds.load_app import load_module
from ..errors import OperatorError
from .process import Function


def marked_functions(app: App, modules: tuple[str, ...]) -> dict[int, Function]:
    """The marked functions, by the id of their effect."""
    functions: dict[int, Function] = {}
    for module in modules:
        for name, value in vars(load_module(module.removesuffix(".py"))).items():
            for cls in effects_run_by(value):
                if (id := app.id_of(cls)) is None:
                    raise OperatorError(
                        f"{module}.{name} runs {cls.__name__}, which is not an effect of this "
                        "app: no actor starts it or has an @on_result method for it."
                    )
                if functions.setdefault(id, value) is not value:
                    raise OperatorError(
                        f"{module}.{name} is a second function for {cls.__name__}: keep only one."
                    )
    return functions
