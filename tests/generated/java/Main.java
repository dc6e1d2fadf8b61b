// Pushes, pops and acknowledges a message with a client that openapi-generator wrote.

import java.util.Map;
import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.MessagesApi;
import org.openapitools.client.api.QueuesApi;
import org.openapitools.client.api.TransactionsApi;
import org.openapitools.client.model.*;

public class Main {
    public static void main(String[] arguments) throws ApiException {
        ApiClient client = new ApiClient().setBasePath(System.getenv("QUEEN_URL"));
        MessagesApi messages = new MessagesApi(client);

        QueueOptionsRequest options = new QueueOptionsRequest().preset(QueueOptionsRequest.PresetEnum.RECOMMENDED);
        ConfigureRequest configure = new ConfigureRequest().queue("java").options(options);
        ConfigureResponse configured = new QueuesApi(client).configure(configure).execute();
        System.out.println("retry limit: " + configured.getOptions().getRetryLimit());

        PushRequestItem item = new PushRequestItem().queue("java").payload(Map.of("id", 7)).putHeadersItem("type", "order");
        PushResponse pushed = messages.push(new PushRequest().addItemsItem(item)).execute();
        System.out.println("push: " + pushed.getListPushed().get(0).getStatus());

        PoppedMessage message = messages.popQueue("java").consumerGroup("billing").execute().getMessages().get(0);
        Number id = (Number) ((Map<?, ?>) message.getData()).get("id");
        System.out.println("pop: " + message.getHeaders().get("type") + " " + id.intValue());

        AckRequest ack = new AckRequest()
                .transactionId(message.getTransactionId())
                .partitionId(message.getPartitionId())
                .leaseId(message.getLeaseId())
                .consumerGroup(message.getConsumerGroup());
        System.out.println("ack: " + messages.ack(ack).execute().getListAcknowledged().get(0).getSuccess());
        System.out.println("empty: " + (messages.popQueue("java").consumerGroup("billing").execute() == null));

        KvOperation incr = new KvOperation().op("incr").ns("java").key("orders").delta(1.0).forever(true);
        TransactionResponse committed = new TransactionsApi(client).transaction(new TransactionRequest().addKvItem(incr)).execute();
        System.out.println("transaction: " + committed.getResults().get(0).getApplied());
    }
}
