"""Makes new descriptors get numbers that `select` refuses."""

import os
import resource
from contextlib import ExitStack, contextmanager

FD_SETSIZE = 1_024


@contextmanager
def high_descriptors():
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        for _ in range(FD_SETSIZE):
            stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        yield
