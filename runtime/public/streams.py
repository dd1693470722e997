"""What the `--format` function of an import needs: `from leftfold.streams import SKIP`."""

from leftfold.runtime.streams.skip import SKIP

__all__ = ["SKIP"]
