import java.io.StringReader;
import java.util.Map;
import java.util.Properties;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Copy SETTINGS FROM TO FAILING: copies a topic exactly once. The job fails when it first reads the value FAILING. */
public class Copy {
    /** After the failure, the sink must commit the transactions of the last checkpoint again, and abort the later ones. */
    static class FailOnce extends RichMapFunction<String, String> {
        private static volatile boolean hasFailed;
        private final String failing;

        FailOnce(String failing) {
            this.failing = failing;
        }

        @Override
        public String map(String value) {
            if (value.equals(failing) && !hasFailed) {
                hasFailed = true;
                throw new IllegalStateException("the planned failure");
            }
            return value;
        }
    }

    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.load(new StringReader(arguments[0]));

        var source = KafkaSource.<String>builder()
            .setProperties(settings)
            .setGroupId("flink")
            .setTopics(arguments[1])
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        var records = KafkaRecordSerializationSchema.<String>builder()
            .setTopic(arguments[2])
            .setKeySerializationSchema(new SimpleStringSchema())
            .setValueSerializationSchema(new SimpleStringSchema())
            .build();
        var sink = KafkaSink.<String>builder()
            .setKafkaProducerConfig(settings)
            // Flink's default of an hour is above transaction.max.timeout.ms, as with Kafka.
            .setProperty("transaction.timeout.ms", "600000")
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("flink")
            .setRecordSerializer(records)
            .build();

        var flink = StreamExecutionEnvironment.createLocalEnvironment(2, Configuration.fromMap(Map.of(
            "execution.checkpointing.interval", "2s",
            "jobmanager.bind-host", "127.0.0.1",
            "taskmanager.bind-host", "127.0.0.1",
            "rest.bind-address", "127.0.0.1")));
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), "numbers").map(new FailOnce(arguments[3])).sinkTo(sink);
        flink.execute();
    }
}
