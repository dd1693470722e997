"""Which stored classes the mirror has tables for, and what `omit` hides among them."""

import pytest
from object_book import Venue, app

from leftfold import Folded
from leftfold.runtime.errors import OperatorError
from leftfold.tools.mirror.layout import layouts_of
from leftfold.tools.mirror.object_copy import ObjectCopy
from leftfold.tools.mirror.object_layouts import ObjectLayouts
from leftfold.tools.mirror.selection import Selection


def tables(*classes, omit=(), has_references=True):
    """Return the text of each table's rows, by the table's name."""
    fold = Folded(app)
    venue = fold.at(Venue, "ACME")
    venue.offer("a", 100, 5)
    venue.annotate("a", "private")
    venue.assign("a", "tag", "unnamed")
    layouts = layouts_of(fold.app)
    selection = Selection(classes, omit, has_references=has_references).learning({}, layouts)
    copy = ObjectCopy(ObjectLayouts(fold.app, selection, layouts), fold.machine.state)
    return {rows.layout.name: repr([*rows.pending.values()]) for rows in copy.tables()}


def test_only_the_named_classes_have_tables():
    assert tables("Venue", has_references=False) == {}
    assert {*tables("Venue", "Order", has_references=False)} == {"order"}
    assert {*tables("Venue", "OrderBook")} == {
        *("orderbook", "orderbook_levels", "orderbook_orders", "_venue_extras")
    }


@pytest.mark.parametrize("omitted", ["Order.note", "Venue.book"])
def test_an_object_that_only_omitted_fields_reach_is_left_out(omitted):
    assert "private" in tables("Venue", "Note")["note"]
    assert tables("Venue", "Note", omit=(omitted,))["note"] == "[]"


def test_the_objects_of_an_actor_that_is_not_mirrored_are_left_out():
    assert tables("Shelf", "Order")["order"] == "[]"


def test_attributes_that_the_code_does_not_name_can_be_omitted():
    assert "unnamed" in tables("Venue", "Order")["order"]
    assert "unnamed" not in tables("Venue", "Order", omit=("Order._other",))["order"]


@pytest.mark.parametrize(
    ("actor", "omitted", "error"),
    [
        ("Venue", "Order.note", "Omit Venue.book too, or add --references"),
        ("Shelf", "Box.size", "Shelf.left would show the omitted attributes of Box"),
        ("Venue", "Order.noet", "no field Order.noet"),
    ],
)
def test_an_omitted_attribute_that_would_still_be_shown_is_refused(actor, omitted, error):
    with pytest.raises(OperatorError, match=error):
        tables(actor, omit=(omitted,), has_references=False)
