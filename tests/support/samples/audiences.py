"""Commands of apps/whispers.py, and the texts that each caller then sees."""

from whispers import Note, Say

COMMANDS = [
    ("hall", Say("public")),
    ("hall", Say("for ann", ["ann"])),
    ("hall", Say("for both", ["bob", "ann"])),
    ("hall", Say("for nobody", [])),
    ("ann", Note("ann's diary")),
    ("hall", Say("end")),
]
VISIBLE = {
    "": ["public", "end"],
    "an": ["public", "end"],
    "ann": ["public", "for ann", "for both", "ann's diary", "end"],
    "bob": ["public", "for both", "end"],
}
