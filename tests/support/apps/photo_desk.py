"""A FIX app whose memory a test can fill."""

from albums import Photo
from fix_desk import Book, Member

from leftfold import App

app = App(actors=[Member, Book, Photo], name="photo_desk")
