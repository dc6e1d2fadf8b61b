import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Produces 256-byte records to all partitions in turn, alternately to each broker, and prints a line of rates for each.
 * The arguments are the partitions, the runs, the seconds of a run, and the brokers.
 */
public class Throughput {
    static final String TOPIC = "throughput";
    static final int WARM_UPS = 3;
    /** Kafka's controller refuses to create more at once. */
    static final int CREATED_AT_ONCE = 5000;
    static final long SETUP_MS = 900_000;

    static int partitions;

    public static void main(String[] arguments) throws Exception {
        partitions = Integer.parseInt(arguments[0]);
        int runs = Integer.parseInt(arguments[1]);
        long nanos = (long) (Double.parseDouble(arguments[2]) * 1e9);
        List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
        List<List<Long>> rates = new ArrayList<>();
        for (String broker : List.of(arguments).subList(3, arguments.length)) {
            createTopic(broker);
            // Only the timeouts differ from the defaults: Kafka takes minutes to create many partitions.
            Map<String, Object> settings = Map.of(
                "bootstrap.servers", broker, "max.block.ms", SETUP_MS, "delivery.timeout.ms", (int) SETUP_MS);
            var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
            producers.add(producer);
            rates.add(new ArrayList<>());
        }
        for (int run = -WARM_UPS; run < runs; run++) {
            for (int turn = 0; turn < producers.size(); turn++) {
                int side = Math.floorMod(run + turn, producers.size());
                long rate = produce(producers.get(side), nanos);
                if (run >= 0) {
                    rates.get(side).add(rate);
                }
            }
        }
        rates.forEach(System.out::println);
        producers.forEach(KafkaProducer::close);
    }

    static void createTopic(String broker) throws Exception {
        try (var admin = Admin.create(Map.of("bootstrap.servers", broker, "default.api.timeout.ms", (int) SETUP_MS))) {
            admin.createTopics(List.of(new NewTopic(TOPIC, Math.min(partitions, CREATED_AT_ONCE), (short) 1))).all().get();
            for (int count = CREATED_AT_ONCE; count < partitions; ) {
                count = Math.min(partitions, count + CREATED_AT_ONCE);
                admin.createPartitions(Map.of(TOPIC, NewPartitions.increaseTo(count))).all().get();
            }
        }
    }

    /** Confirmed records per second. Every partition gets the same number. */
    static long produce(KafkaProducer<byte[], byte[]> producer, long nanos) throws Exception {
        var random = new Random(1);
        var failure = new AtomicReference<Exception>();
        long sent = 0;
        long started = System.nanoTime();
        do {
            for (int partition = 0; partition < partitions; partition++, sent++) {
                byte[] value = new byte[256];
                random.nextBytes(value);
                producer.send(new ProducerRecord<>(TOPIC, partition, null, value), (stored, error) -> {
                    if (error != null) {
                        failure.set(error);
                    }
                });
            }
        } while (System.nanoTime() - started < nanos);
        producer.flush();
        if (failure.get() != null) {
            throw failure.get();
        }
        return Math.round(sent * 1e9 / (System.nanoTime() - started));
    }
}
