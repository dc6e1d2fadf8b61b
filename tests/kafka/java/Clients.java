import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.reflect.Field;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.ProducerIdAndEpoch;

/** Scenarios for the Java client. The arguments are the bootstrap servers, a topic, and the scenario. */
public class Clients {
    static String bootstrap;
    static String topic;

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        topic = arguments[1];
        switch (arguments[2]) {
            case "transaction" -> transaction();
            case "prepare" -> prepare();
            case "resume" -> resume(new ProducerIdAndEpoch(Long.parseLong(arguments[3]), Short.parseShort(arguments[4])));
            case "commit" -> commit();
            case "full" -> fullPartition();
            case "late" -> lateAbort();
            case "truncation" -> truncation();
            case "both" -> bothClusters();
            default -> throw new IllegalArgumentException(arguments[2]);
        }
    }

    static void transaction() throws Exception {
        try (var producer = producer(Map.of("transactional.id", topic)); var consumer = consumer()) {
            producer.initTransactions();
            producer.beginTransaction();
            List<Long> offsets = new ArrayList<>(List.of(send(producer, "a"), send(producer, "b")));
            producer.flush();
            disrupt();
            offsets.add(send(producer, "c"));
            producer.commitTransaction();
            expect(List.of(0L, 1L, 2L), offsets);

            producer.beginTransaction();
            send(producer, "aborted");
            producer.abortTransaction();
            producer.beginTransaction();
            long last = send(producer, "d");
            producer.commitTransaction();
            expect(List.of("0:a", "1:b", "2:c", last + ":d"), take(consumer, 4));
        }
    }

    /** Leaves a transaction open and prints its producer, as Flink stores it in a checkpoint. */
    static void prepare() throws Exception {
        var producer = producer(Map.of("transactional.id", topic, "transaction.timeout.ms", "600000"));
        producer.initTransactions();
        producer.beginTransaction();
        send(producer, "prepared");
        Object manager = field(producer, "transactionManager").get(producer);
        var own = (ProducerIdAndEpoch) field(manager, "producerIdAndEpoch").get(manager);
        System.out.println(own.producerId + " " + own.epoch);
        Runtime.getRuntime().halt(0);
    }

    /** Commits another process's transaction. InitProducerId would abort it, so the client's state is set by reflection. */
    static void resume(ProducerIdAndEpoch prepared) throws Exception {
        try (var producer = producer(Map.of("transactional.id", topic)); var consumer = consumer()) {
            Object manager = field(producer, "transactionManager").get(producer);
            synchronized (manager) {
                field(manager, "producerIdAndEpoch").set(manager, prepared);
                field(manager, "transactionStarted").set(manager, true);
                Field state = field(manager, "currentState");
                state.set(manager, List.of(state.getType().getEnumConstants()).stream()
                    .filter(it -> it.toString().equals("IN_TRANSACTION")).findAny().orElseThrow());
            }
            producer.commitTransaction();
            expect(List.of("0:prepared"), take(consumer, 1));
        }
    }

    static void commit() throws Exception {
        try (var producer = producer(Map.of()); var consumer = consumer()) {
            send(producer, "a");
            expect(List.of("0:a"), take(consumer, 1));
            var before = consumer.groupMetadata();
            disrupt();
            consumer.commitSync();
            var partition = new TopicPartition(topic, 0);
            expect(1L, consumer.committed(Set.of(partition)).get(partition).offset());
            send(producer, "b");
            expect(List.of("1:b"), take(consumer, 1));
            expect(before, consumer.groupMetadata());
        }
    }

    /** Each partition has a cap of 20. The leader changes while several batches wait for room in partition 0. */
    static void fullPartition() throws Exception {
        var options = Map.of("batch.size", "128", "retry.backoff.ms", "10", "retry.backoff.max.ms", "50");
        try (var producer = producer(options); var consumer = consumer()) {
            List<Future<RecordMetadata>> sent = new ArrayList<>();
            for (int number = 0; number < 60; number++) {
                sent.add(producer.send(new ProducerRecord<>(topic, 0, null, "" + number)));
            }
            while (metric(producer, "record-retry-total") < 100) {
                Thread.sleep(10);
            }
            producer.send(new ProducerRecord<>(topic, 1, null, "neighbour")).get();
            expect(0.0, metric(producer, "connection-close-total"));
            disrupt();
            var partition = new TopicPartition(topic, 0);
            consumer.unsubscribe();
            consumer.assign(List.of(partition));
            for (int number = 0; number < 60; number++) {
                expect((long) number, sent.get(number).get().offset());
                consumer.commitSync(Map.of(partition, new OffsetAndMetadata(number + 1)));
            }
        }
        try (var producer = producer(Map.of("transactional.id", topic))) {
            producer.initTransactions();
            producer.beginTransaction();
            int stored = 0;
            try {
                for (; stored < 30; stored++) {
                    send(producer, "aborted");
                }
            } catch (ExecutionException error) {
                expect(PolicyViolationException.class, error.getCause().getClass());
            }
            expect(20, stored);
            producer.abortTransaction();
            producer.beginTransaction();
            send(producer, "next");
            producer.commitTransaction();
        }
    }

    static double metric(KafkaProducer<String, String> producer, String name) {
        return (double) producer.metrics().values().stream()
            .filter(it -> it.metricName().group().equals("producer-metrics") && it.metricName().name().equals(name))
            .findAny().orElseThrow().metricValue();
    }

    /** The test holds the first attempt to abort back, and delivers it in the second transaction. */
    static void lateAbort() throws Exception {
        try (var producer = producer(Map.of("transactional.id", topic, "request.timeout.ms", "2000")); var consumer = consumer()) {
            producer.initTransactions();
            producer.beginTransaction();
            send(producer, "aborted");
            producer.abortTransaction();
            producer.beginTransaction();
            send(producer, "debit");
            disrupt();
            producer.send(new ProducerRecord<>(topic, 1, null, "credit"));
            producer.commitTransaction();
            producer.beginTransaction();
            send(producer, "end");
            producer.commitTransaction();
            List<String> values = new ArrayList<>();
            while (!values.containsAll(List.of("credit", "end"))) {
                take(consumer, 1).forEach(record -> values.add(record.split(":")[1]));
            }
            expect(List.of("credit", "debit", "end"), values.stream().sorted().toList());
        }
    }

    /** Reads six records, of which the failover loses five. */
    static void truncation() throws Exception {
        try (var consumer = consumer()) {
            // The promoted cluster does not know the group. A member that learns this before its next fetch
            // rejoins and starts again, so it would never look for the truncation.
            consumer.unsubscribe();
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            expect(6, take(consumer, 6).size());
            disrupt();
            expect("1:new", take(consumer, 1).get(0));
        }
    }

    /** Ten producers write before and after a switchover. Half of them are transactional, and some of those begin with offsets. */
    static void bothClusters() throws Exception {
        List<KafkaProducer<String, String>> producers = new ArrayList<>();
        for (int round = 0; round < 2; round++) {
            for (int number = 0; number < 10; number++) {
                boolean isTransactional = number % 2 == 0;
                if (round == 0) {
                    producers.add(producer(isTransactional ? Map.of("transactional.id", topic + number) : Map.of()));
                }
                var producer = producers.get(number);
                if (isTransactional && round == 0) {
                    producer.initTransactions();
                }
                if (isTransactional) {
                    producer.beginTransaction();
                }
                if (number % 4 == 0) {
                    producer.sendOffsetsToTransaction(Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(0)), new ConsumerGroupMetadata(topic));
                }
                send(producer, "v");
                if (isTransactional) {
                    producer.commitTransaction();
                }
            }
            if (round == 0) {
                disrupt();
            }
        }
    }

    static KafkaProducer<String, String> producer(Map<String, String> options) {
        var properties = new Properties();
        properties.put("bootstrap.servers", bootstrap);
        properties.putAll(options);
        return new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer());
    }

    static KafkaConsumer<String, String> consumer() {
        Map<String, Object> options = Map.of(
            "bootstrap.servers", bootstrap,
            "group.id", topic,
            "isolation.level", "read_committed",
            "auto.offset.reset", "earliest",
            "enable.auto.commit", "false");
        var consumer = new KafkaConsumer<>(options, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    static long send(KafkaProducer<String, String> producer, String value) throws Exception {
        return producer.send(new ProducerRecord<>(topic, 0, null, value)).get().offset();
    }

    /** At least `count` records, as offset:value. The test limits the time. */
    static List<String> take(KafkaConsumer<String, String> consumer, int count) {
        List<String> records = new ArrayList<>();
        while (records.size() < count) {
            for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                records.add(record.offset() + ":" + record.value());
            }
        }
        return records;
    }

    /** Waits while the test moves the leadership. */
    static void disrupt() throws Exception {
        System.out.println("disrupt");
        expect("", new BufferedReader(new InputStreamReader(System.in)).readLine());
    }

    static Field field(Object owner, String name) throws Exception {
        Field field = owner.getClass().getDeclaredField(name);
        field.setAccessible(true);
        return field;
    }

    static void expect(Object expected, Object actual) {
        if (!expected.equals(actual)) {
            throw new AssertionError("expected " + expected + ", but got " + actual);
        }
    }
}
