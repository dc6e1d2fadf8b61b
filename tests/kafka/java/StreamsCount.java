import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Produced;

/** Counts flights by carrier, through a repartition topic. The arguments are the bootstrap servers, two topics and a directory. */
public class StreamsCount {
    public static void main(String[] arguments) {
        var text = Serdes.String();
        var builder = new StreamsBuilder();
        builder.stream(arguments[1], Consumed.with(text, text))
            .groupBy((tail, flight) -> flight.replaceFirst(".*\"carrier\": ?\"(\\w+)\".*", "$1"), Grouped.with(text, text))
            .count()
            .toStream()
            .mapValues(count -> count.toString())
            .to(arguments[2], Produced.with(text, text));

        var properties = new Properties();
        properties.put("bootstrap.servers", arguments[0]);
        properties.put("application.id", arguments[2]);
        properties.put("state.dir", arguments[3]);
        properties.put("processing.guarantee", "exactly_once_v2");
        // Every input then has an output.
        properties.put("statestore.cache.max.bytes", "0");
        var streams = new KafkaStreams(builder.build(), properties);
        streams.setStateListener((state, before) -> {
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        streams.start();
    }
}
