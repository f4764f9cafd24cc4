package ketcd.adapter;

import java.io.Closeable;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslAuthenticateResponseData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;

/**
 * A connection of the adapter to one broker. Kafka's admin client would not do: it chooses the broker itself,
 * and the harness fails a test that leaves such a client's thread behind.
 */
final class Connection implements Closeable {
    /** The password of each user that the adapter creates. */
    static final String PASSWORD = "adapter-password";

    final Socket socket;

    private Connection(Socket socket) {
        this.socket = socket;
    }

    /** Connects on loopback, and logs in unless the user is null. */
    static Connection open(int port, String user) throws IOException {
        var connection = new Connection(new Socket(InetAddress.getLoopbackAddress(), port));
        connection.socket.setTcpNoDelay(true);
        connection.socket.setSoTimeout(60_000);
        if (user != null) {
            connection.logIn(user);
        }
        return connection;
    }

    private void logIn(String user) throws IOException {
        ask(new SaslHandshakeRequestData().setMechanism("PLAIN"), 1);

        byte[] login = ("\0" + user + "\0" + PASSWORD).getBytes(StandardCharsets.UTF_8);
        SaslAuthenticateResponseData response = ask(new SaslAuthenticateRequestData().setAuthBytes(login), 1);
        if (response.errorCode() != 0) {
            close();
            throw new IOException(response.errorMessage());
        }
    }

    @SuppressWarnings("unchecked")
    <T> T ask(ApiMessage request, int version) throws IOException {
        var header = new RequestHeader(ApiKeys.forId(request.apiKey()), (short) version, "adapter", 1);
        send(RequestUtils.serialize(header.data(), header.headerVersion(), request, (short) version));
        return (T) AbstractResponse.parseResponse(receive(), header).data();
    }

    private void send(ByteBuffer message) throws IOException {
        ByteBuffer frame = ByteBuffer.allocate(Integer.BYTES + message.remaining());
        socket.getOutputStream().write(frame.putInt(message.remaining()).put(message).array());
    }

    private ByteBuffer receive() throws IOException {
        var input = new DataInputStream(socket.getInputStream());
        byte[] message = new byte[input.readInt()];
        input.readFully(message);
        return ByteBuffer.wrap(message);
    }

    @Override
    public void close() throws IOException {
        socket.close();
    }
}
