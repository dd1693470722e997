# `leftfold` as the bundled apps see it when the repository is type checked. Through the symlinks of
# ../../leftfold, pyright would take their App for another class than the one the tools import.
from actors import *
from actors import fix as fix
