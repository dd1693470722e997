"""Builds: the versions of an application's code, how each is named, stored in the log and loaded.

load_app.py           finds the application that `module:attribute` names
source_finder.py      imports it from its sources, whatever bytecode is cached
later_imports.py      keeps the modules that a long-running client has not imported yet
environment_reads.py  finds the environment variables that it reads
app_build.py          which version of the application's code this is
code_hash.py          the hash of that code, which names the build
library_bases.py      recognizes the libraries that are no part of that code
source_warnings.py    the mistakes that only the source files show
login_calls.py        what a release changes for the web server's caller function
first_release/        recognizes and replays builds of the first release, whose logs have no sources
source_archive.py     the sources of a build, as the log keeps them
data_files.py         finds the data files that are kept with them
libraries.py          records the versions of a build's libraries, and names those that have changed
archive_finder.py     imports a build's modules from the log, in a directory of their own
import_effects.py     keeps the side effects of that import away from the running build
build_loader.py       loads the application of a build that the log names
passed_builds.py      frees a build that a replay has passed
other_release.py      imports another release beside the current one, for tests
"""
