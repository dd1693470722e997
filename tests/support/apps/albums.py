"""An app that fills memory, with large objects or with many small ones, and can free it again."""

from datetime import timedelta

from leftfold import Actor, App, command, query, timer


class Photo(Actor[int], allow="anyone"):
    pixels: bytes = b""
    tags: tuple[str, ...] = ()

    @command(web=True)
    def store(self, size: int, tags: int = 0) -> None:
        self.pixels = bytes([self.key % 251]) * size
        self.tags = tuple(f"{self.key}.{number:0200}" for number in range(tags))

    @command(frees=True, web=True)
    def remove(self) -> None:
        self.context.delete()

    @command(frees=True)
    def remove_soon(self) -> None:
        self.context.set_timer(Photo.expire(), after=timedelta(milliseconds=1))

    @timer
    def expire(self) -> None:
        self.context.delete()

    @query(web=True)
    def size(self) -> int:
        return len(self.pixels) + len(self.tags)


app = App(actors=[Photo], name="albums")
