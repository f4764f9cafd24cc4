package ketcd.adapter;

import java.util.List;
import java.util.Properties;
import kafka.api.SaslSslAdminIntegrationTest;
import kafka.security.JaasTestUtils;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import scala.Option;
import scala.jdk.javaapi.CollectionConverters;

/** Runs Kafka's tests of ACLs and delegation tokens with SASL/PLAIN in the place of Kerberos. */
public class SaslPlainSslAdminIntegrationTest extends SaslSslAdminIntegrationTest {
    private static final String MECHANISM = "PLAIN";

    @Override
    public void setUpSasl() {
        var mechanisms = CollectionConverters.asScala(List.of(MECHANISM));
        startSasl(jaasSections(mechanisms, Option.apply(MECHANISM), JaasTestUtils.KAFKA_SERVER_CONTEXT_NAME));
        superuserClientConfig().put("sasl.jaas.config", jaasAdminLoginModule(MECHANISM, Option.empty()));
    }

    @Override
    public KafkaPrincipal kafkaPrincipal() {
        return new KafkaPrincipal(KafkaPrincipal.USER_TYPE, JaasTestUtils.KAFKA_PLAIN_ADMIN);
    }

    @Override
    public Option<Properties> serverSaslProperties() {
        var mechanisms = CollectionConverters.asScala(List.of(MECHANISM));
        return Option.apply(kafkaServerSaslProperties(mechanisms, MECHANISM));
    }

    @Override
    public Option<Properties> clientSaslProperties() {
        return Option.apply(kafkaClientSaslProperties(MECHANISM, false));
    }
}
