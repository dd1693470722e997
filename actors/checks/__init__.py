"""The checks that find code in an app which would not do what its author expects.

No reply and no state depends on them, so they may read the source, and any release may correct them.

mistakes/  what an App refuses when it is created
warnings/  what shows only while it runs, or may be meant
reading/   what both of them learn from the source
notices/   how a refusal or a warning reaches the author

Some checks are elsewhere, because they also apply to the builds in logs: those of declared types
(fields/), of what a handler calls (determinism/), and of a release (releases/).
"""
