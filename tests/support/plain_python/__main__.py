"""`python -m plain_python TABLE` prints each case that is refused or differs, and then the tally."""

import sys
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

from .cases import read_cases
from .comparison import compare

tally = Counter()
with TemporaryDirectory() as folder:
    for case in read_cases(Path(sys.argv[1])):
        kind, detail = compare(case, Path(folder))
        tally[kind] += 1
        if detail:
            print(f"{kind}: {case.name}: {detail}")
print(dict(tally))
