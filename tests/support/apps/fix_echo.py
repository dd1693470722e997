"""The app that QuickFIX's acceptance cases expect: it echoes orders and security definitions, with
their text unchanged and their tags in ascending order."""

from leftfold import App, fix


@fix.message("D", ignores=None)
class Order:
    is_resend: bool | None = fix.tag(97, default=None)
    client_id: str = fix.tag(11)
    handling: str = fix.tag(21, default="")
    quantity: str = fix.tag(38, default="")
    kind: str = fix.tag(40)
    side: str = fix.tag(54)
    symbol: str = fix.tag(55)
    time: str = fix.tag(60)
    security_type: str = fix.tag(167, default="")


@fix.message("d", ignores=None)
class Definition:
    source: str = fix.tag(22)
    symbol: str = fix.tag(55)
    text: str = fix.tag(58)
    security_type: str = fix.tag(167)
    request: str = fix.tag(320)
    response: str = fix.tag(322)
    response_type: int = fix.tag(323)
    trading_session: str = fix.tag(336)
    other_ids: int = fix.tag(454)


class Echo(fix.Session):
    seen: list[str] = []  # noqa: RUF012

    def connected(self) -> None:
        self.seen = []

    @fix.on(Order)
    def order(self, order: Order) -> None:
        if not (order.is_resend and order.client_id in self.seen):
            self.seen.append(order.client_id)
            self.send(order)

    @fix.on(Definition)
    def define(self, definition: Definition) -> None:
        self.send(definition)


app = App(actors=[Echo])
