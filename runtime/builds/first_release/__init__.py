"""What it takes to open logs of the first release (c87f290), which store no sources.

first_build.py         the name that this release gives to a build
first_actors.json.xz   the sources of its leftfold.actors, which that name covers
first_parts.json.xz    its modules of the bundled apps that have changed since
rebuild.py             rebuilds both archives from that release's sources
"""
