package ketcd.adapter;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.List;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;
import org.apache.kafka.common.utils.Utils;

/**
 * Takes the place of a principal builder, the plug-in with which tests give names to PLAINTEXT clients. The
 * forwarder accepts such a client, logs in to the broker with SASL under that name, and copies the bytes.
 */
final class Forwarder {
    private final String listener;
    private final int port;
    private final int brokerPort;
    private final KafkaPrincipalBuilder principals;
    private ServerSocket server;

    private interface Transfer {
        void run() throws IOException;
    }

    Forwarder(String listener, int port, int brokerPort, KafkaPrincipalBuilder principals) {
        this.listener = listener;
        this.port = port;
        this.brokerPort = brokerPort;
        this.principals = principals;
    }

    /** The builder of ControllerMutationQuotaTest changes to the last two names while the broker runs. */
    List<String> possibleUsers() {
        return List.of(user(), "ThrottledPrincipal", "UnboundedPrincipal");
    }

    private String user() {
        var context = new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener);
        return principals.build(context).getName();
    }

    void start() throws IOException {
        server = new ServerSocket(port, 100, InetAddress.getLoopbackAddress());
        inBackground(() -> {
            while (true) {
                Socket client = server.accept();
                inBackground(() -> serve(client));
            }
        });
    }

    void stop() {
        Utils.closeQuietly(server, "forwarder");
    }

    private void serve(Socket client) throws IOException {
        try (client; Socket broker = Connection.open(brokerPort, user()).socket) {
            client.setTcpNoDelay(true);
            broker.setSoTimeout(0);
            inBackground(() -> copy(client, broker));
            copy(broker, client);
        }
    }

    private static void copy(Socket from, Socket to) throws IOException {
        try (to) {
            from.getInputStream().transferTo(to.getOutputStream());
        }
    }

    private static void inBackground(Transfer transfer) {
        var thread = new Thread(() -> {
            try {
                transfer.run();
            } catch (IOException closed) {
                // A socket was closed, which is how each transfer ends.
            }
        }, "adapter-forwarder");
        thread.setDaemon(true);
        thread.start();
    }
}
