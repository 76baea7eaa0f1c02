import java.nio.charset.StandardCharsets;
import java.security.Provider;
import java.security.Security;
import java.util.Map;
import javax.security.auth.callback.CallbackHandler;
import javax.security.sasl.SaslServer;
import javax.security.sasl.SaslServerFactory;
import org.apache.kafka.common.security.plain.PlainLoginModule;

/**
 * Adds the SASL mechanism {@code TICKET} to a broker. Like Kerberos, it takes three tokens that sizegate cannot read, but it needs
 * no KDC: the first token is the user's name.
 */
public final class TicketLogin extends PlainLoginModule {
    private static final String MECHANISM = "TICKET";

    static {
        Provider provider = new Provider(MECHANISM, "1", "A mechanism for tests") {};
        provider.put("SaslServerFactory." + MECHANISM, Factory.class.getName());
        Security.addProvider(provider);
    }

    /** Creates the server of each login. */
    public static final class Factory implements SaslServerFactory {
        @Override
        public SaslServer createSaslServer(String mechanism, String protocol, String name, Map<String, ?> props, CallbackHandler handler) {
            return new Server();
        }

        @Override
        public String[] getMechanismNames(Map<String, ?> props) {
            return new String[] {MECHANISM};
        }
    }

    private static final class Server implements SaslServer {
        private String user;
        private int tokens;

        @Override
        public String getMechanismName() {
            return MECHANISM;
        }

        @Override
        public byte[] evaluateResponse(byte[] token) {
            if (tokens++ == 0) {
                user = new String(token, StandardCharsets.UTF_8);
            }
            // Kerberos does not answer the last token either.
            return isComplete() ? null : new byte[] {1};
        }

        @Override
        public boolean isComplete() {
            return tokens == 3;
        }

        @Override
        public String getAuthorizationID() {
            return user;
        }

        @Override
        public byte[] unwrap(byte[] incoming, int offset, int length) {
            throw new IllegalStateException("no security layer");
        }

        @Override
        public byte[] wrap(byte[] outgoing, int offset, int length) {
            throw new IllegalStateException("no security layer");
        }

        @Override
        public Object getNegotiatedProperty(String name) {
            return null;
        }

        @Override
        public void dispose() {}
    }
}
