// An initiator that uses QuickFIX. It sends orders, and prints what its application gets to see.
//
//     initiator SETTINGS PASSWORD [RESET... END]
//
// Each line of its input is a number of further orders, which it sends about a millisecond apart,
// whether it is logged on or not. At the end of its input it logs out.
//
// Given Unix times, it instead trades by itself until END, and ends a day of its own at each RESET.
//
// If it is compiled with HAVE_SSL, it connects by TLS.

#include <chrono>
#include <iostream>
#include <mutex>
#include <string>
#include <thread>

#include <quickfix/Application.h>
#include <quickfix/FileStore.h>
#include <quickfix/SSLSocketInitiator.h>
#include <quickfix/Session.h>
#include <quickfix/SocketInitiator.h>
#include <quickfix/fix44/NewOrderSingle.h>

#if HAVE_SSL
using Initiator = FIX::SSLSocketInitiator;
#else
using Initiator = FIX::SocketInitiator;
#endif

static void record(const std::string &line)
{
    static std::mutex mutex;
    std::lock_guard<std::mutex> lock(mutex);
    std::cout << line << std::endl;
}

static std::string field(const FIX::FieldMap &fields, int tag)
{
    return fields.isSetField(tag) ? fields.getField(tag) : "-";
}

class Trader : public FIX::NullApplication {
public:
    std::string password;

    void onLogon(const FIX::SessionID &) override { record("logon"); }

    void toAdmin(FIX::Message &message, const FIX::SessionID &) override
    {
        const std::string type = field(message.getHeader(), 35);
        if (type == "A")
            message.setField(554, password);
        else if (type == "2")
            record("gap " + field(message, 7));
        else if (type == "3")
            record("problem " + message.toString());
    }

    void fromAdmin(const FIX::Message &message, const FIX::SessionID &) noexcept override
    {
        const std::string type = field(message.getHeader(), 35);
        if (type == "2")
            record("resend " + field(message, 7));
        else if (type == "3")
            record("problem " + message.toString());
        else if (type == "5")
            record("logout " + field(message, 58));
    }

    void fromApp(const FIX::Message &message, const FIX::SessionID &) noexcept override
    {
        const FIX::Header &header = message.getHeader();
        if (field(header, 35) != "8")
            record("problem " + message.toString());
        else
            record((field(header, 97) == "Y" ? "again " : "report ") + field(message, 11) + " " +
                   field(message, 17) + " " + field(header, 34));
    }
};

static void send_order(const FIX::SessionID &session)
{
    static long sent;
    const std::string id = std::to_string(sent++);
    FIX44::NewOrderSingle order{FIX::ClOrdID(id), FIX::Side('1'), FIX::TransactTime(), FIX::OrdType('2')};
    order.set(FIX::Symbol("EUR/USD"));
    order.set(FIX::OrderQty(1000000));
    order.set(FIX::Price(1.085));
    record("order " + id);
    FIX::Session::sendToTarget(order, session);
}

// One thread does everything, as when QuickFIX's own schedule calls reset(). That erases the orders
// which it has stored, so there are none between the venue's Logout and the reset.
static void trade_days(Initiator &initiator, const FIX::SessionID &id, char **times)
{
    FIX::Session *session = FIX::Session::lookupSession(id);
    for (bool is_new_day = false;; std::this_thread::sleep_for(std::chrono::milliseconds(25))) {
        const std::chrono::duration<double> now = std::chrono::system_clock::now().time_since_epoch();
        is_new_day = is_new_day && !session->isLoggedOn();
        if (*times && (is_new_day || session->isLoggedOn()))
            send_order(id);
        if (*times && now.count() >= std::stod(*times) && *++times) {
            session->reset();
            is_new_day = true;
            record("reset");
        }
        for (int turn = 0; turn < 3; turn++)
            initiator.poll();
    }
}

int main(int count, char **arguments)
{
    if (count < 3)
        return 2;
    Trader trader;
    trader.password = arguments[2];
    FIX::SessionSettings settings(arguments[1]);
    FIX::FileStoreFactory store(settings);
    Initiator initiator(trader, store, settings);
    const FIX::SessionID session = *settings.getSessions().begin();
    if (count > 3)
        trade_days(initiator, session, arguments + 3);
    initiator.start();
    for (long more; std::cin >> more;) {
        for (; more > 0; more--) {
            send_order(session);
            std::this_thread::sleep_for(std::chrono::milliseconds(1));
        }
    }
    initiator.stop();
    return 0;
}
