// A QuickFIX acceptor that answers each order with a report, until its input ends.
//
//     quickfix_acceptor SETTINGS [FILE]
//
// With FILE, the store's file of message bodies, it syncs that before each message is sent. That
// favors it: to recover after a power cut, the store would need its two other files synced too.

#include <cstdlib>
#include <iostream>
#include <string>

#include <fcntl.h>
#include <netinet/in.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <quickfix/Application.h>
#include <quickfix/FileStore.h>
#include <quickfix/Session.h>
#include <quickfix/SocketAcceptor.h>

// QuickFIX listens on every interface, and has no setting for that. Its call comes here instead.
extern "C" int bind(int socket, const sockaddr *address, socklen_t) noexcept
{
    sockaddr_in loopback = *reinterpret_cast<const sockaddr_in *>(address);
    loopback.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    return static_cast<int>(syscall(SYS_bind, socket, &loopback, sizeof loopback));
}

class Desk : public FIX::NullApplication {
    long orders = 0;

    void fromApp(const FIX::Message &order, const FIX::SessionID &session) noexcept override
    {
        const std::string id = std::to_string(++orders);
        FIX::Message report;
        report.getHeader().setField(35, "8");
        for (int tag : {11, 55, 54})
            report.setField(tag, order.getField(tag));
        report.setField(37, id);
        report.setField(17, id);
        report.setField(150, "F");
        report.setField(39, "2");
        report.setField(151, "0");
        report.setField(14, order.getField(38));
        report.setField(6, order.getField(44));
        FIX::Session::sendToTarget(report, session);
    }
};

class SyncingStore : public FIX::FileStore {
    int file;

public:
    SyncingStore(const std::string &folder, const FIX::SessionID &session, const char *path)
        : FIX::FileStore(folder, session), file(::open(path, O_RDONLY))
    {
    }

    // A session calls this after it has stored a message, and before it sends it.
    void incrNextSenderMsgSeqNum() noexcept override
    {
        FIX::FileStore::incrNextSenderMsgSeqNum();
        if (fdatasync(file) != 0)
            std::abort();
    }
};

class Stores : public FIX::MessageStoreFactory {
public:
    std::string folder;
    const char *synced = nullptr;

    FIX::MessageStore *create(const FIX::SessionID &session) override
    {
        return synced ? new SyncingStore(folder, session, synced) : new FIX::FileStore(folder, session);
    }

    void destroy(FIX::MessageStore *store) override { delete store; }
};

int main(int count, char **arguments)
{
    if (count < 2)
        return 2;
    FIX::SessionSettings settings(arguments[1]);
    Desk desk;
    Stores stores;
    stores.folder = settings.get().getString("FileStorePath");
    stores.synced = count > 2 ? arguments[2] : nullptr;
    FIX::SocketAcceptor acceptor(desk, stores, settings);
    acceptor.start();
    std::cout << "ready" << std::endl;
    std::cin.get();
    acceptor.stop(true);
    return 0;
}
