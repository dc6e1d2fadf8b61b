import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.state.CheckpointListener;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Copies a topic exactly once, and is restored from a checkpoint. The arguments are the bootstrap servers and two topics. */
public class FlinkCopy {
    /** Fails in the first attempt, some records after the second checkpoint. */
    static class FailOnce extends RichMapFunction<String, String> implements CheckpointListener {
        int checkpoints;
        int records;

        @Override
        public String map(String value) {
            if (checkpoints >= 2 && ++records == 100 && getRuntimeContext().getTaskInfo().getAttemptNumber() == 0) {
                System.err.println("failing on purpose");
                throw new IllegalStateException("restore the job");
            }
            return value;
        }

        @Override
        public void notifyCheckpointComplete(long id) {
            checkpoints++;
        }
    }

    public static void main(String[] arguments) throws Exception {
        var source = KafkaSource.<String>builder()
            .setBootstrapServers(arguments[0])
            .setTopics(arguments[1])
            .setGroupId(arguments[2])
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        var sink = KafkaSink.<String>builder()
            .setBootstrapServers(arguments[0])
            .setRecordSerializer(KafkaRecordSerializationSchema.builder()
                .setTopic(arguments[2]).setValueSerializationSchema(new SimpleStringSchema()).build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix(arguments[2])
            .setProperty("transaction.timeout.ms", "600000")
            .build();
        var configuration = new Configuration();
        configuration.setString("rest.bind-address", "127.0.0.1");
        var environment = StreamExecutionEnvironment.createLocalEnvironment(1, configuration);
        environment.enableCheckpointing(1000);
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "flights").map(new FailOnce()).sinkTo(sink);
        environment.execute();
    }
}
