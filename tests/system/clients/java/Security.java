import java.util.HashMap;
import java.util.Map;

/** TLS and SASL settings of the clients, from the variables that tests/system/clients/security.rs sets. */
class Security {
    private static void put(Map<String, Object> settings, String name, String variable) {
        String value = System.getenv("CLIENT_" + variable);
        if (value != null) {
            settings.put(name, value);
        }
    }

    /** A copy of `settings` with those of this process. */
    static Map<String, Object> with(Map<String, Object> settings) {
        Map<String, Object> all = new HashMap<>(settings);
        put(all, "security.protocol", "PROTOCOL");
        put(all, "ssl.truststore.location", "CA");
        put(all, "ssl.keystore.location", "IDENTITY");
        put(all, "sasl.mechanism", "MECHANISM");
        if (all.containsKey("ssl.truststore.location")) {
            all.put("ssl.truststore.type", "PEM");
        }
        if (all.containsKey("ssl.keystore.location")) {
            all.put("ssl.keystore.type", "PEM");
        }
        String mechanism = System.getenv("CLIENT_MECHANISM");
        String token = System.getenv("CLIENT_TOKEN_FILE");
        if (token != null) {
            String url = "file://" + token;
            System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
            all.put("sasl.oauthbearer.token.endpoint.url", url);
            all.put("sasl.login.callback.handler.class",
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler");
            // The default one needs the library jose4j.
            all.put("sasl.oauthbearer.jwt.validator.class",
                "org.apache.kafka.common.security.oauthbearer.ClientJwtValidator");
            all.put("sasl.jaas.config",
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;");
        } else if (mechanism != null) {
            String module = mechanism.equals("PLAIN") ? "plain.Plain" : "scram.Scram";
            all.put("sasl.jaas.config", "org.apache.kafka.common.security." + module + "LoginModule required username=\""
                + System.getenv("CLIENT_USER") + "\" password=\"" + System.getenv("CLIENT_PASSWORD") + "\";");
        }
        return all;
    }
}
