// An initiator that uses jspurefix. It sends orders, logs out, and prints the reports as JSON.
//
//     node jspurefix.cjs PORT PASSWORD COUNT

require("reflect-metadata");
const { AsciiSession, EmptyLogFactory, SessionLauncher } = require("jspurefix");

const [port, password, count] = process.argv.slice(2);
const reports = [];

class Trader extends AsciiSession {
  onReady() {
    for (let id = 0; id < count; id++) {
      this.send("D", {
        ClOrdID: String(id),
        Parties: { NoPartyIDs: [{ PartyID: "desk", PartyIDSource: "D", PartyRole: 11 }] },
        Instrument: { Symbol: "EUR/USD" },
        Side: "1",
        TransactTime: new Date(),
        OrderQtyData: { OrderQty: 1000000 },
        OrdType: "2",
        Price: 1.085,
      });
    }
  }

  onApplicationMsg(type, view) {
    const report = view.toObject();
    reports.push([report.ClOrdID, report.ExecID, report.AvgPx]);
    if (reports.length == count) this.done();
  }

  onLogon() {
    return true;
  }

  onDecoded() {}
  onEncoded() {}
  onStopped() {}
}

class Launcher extends SessionLauncher {
  makeFactory() {
    return { makeSession: (config) => new Trader(config) };
  }
}

const settings = {
  application: {
    type: "initiator",
    name: "trader",
    tcp: { host: "127.0.0.1", port: Number(port) },
    protocol: "ascii",
    dictionary: "qf44",
  },
  BeginString: "FIX.4.4",
  SenderCompId: "BANK",
  TargetCompID: "VENUE",
  Username: "trader",
  Password: password,
  EncryptMethod: 0,
  ResetSeqNumFlag: true,
  HeartBtInt: 30,
};

new Launcher(settings, null, new EmptyLogFactory())
  .run()
  .then(() => process.stdout.write(JSON.stringify(reports), () => process.exit(0)));
