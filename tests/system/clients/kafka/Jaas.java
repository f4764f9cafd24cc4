import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.security.URIParameter;
import java.util.Map;
import javax.security.auth.login.Configuration;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.security.JaasContext;

/** Answers {"entry": TEXT} and {"file": PATH} with the options that a client of Kafka gets from them, or with null if it refuses them. */
public class Jaas {
    public static void main(String[] ignored) throws Exception {
        ObjectMapper json = new ObjectMapper();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            System.out.writeBytes(json.writeValueAsBytes(options(json.readTree(line))));
            System.out.println();
        }
    }

    static Map<String, ?> options(JsonNode command) {
        try {
            if (command.has("entry")) {
                Password entry = new Password(command.get("entry").asText());
                return JaasContext.loadClientContext(Map.of("sasl.jaas.config", entry)).configurationEntries().get(0).getOptions();
            }
            URIParameter file = new URIParameter(Path.of(command.get("file").asText()).toUri());
            return Configuration.getInstance("JavaLoginConfig", file).getAppConfigurationEntry("KafkaClient")[0].getOptions();
        } catch (Exception refused) {
            return null;
        }
    }
}
