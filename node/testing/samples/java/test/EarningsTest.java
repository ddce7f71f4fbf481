import static org.junit.jupiter.api.Assertions.assertEquals;

import highwater.Cluster;
import highwater.Expected;
import highwater.Highwater;
import org.junit.jupiter.api.Test;

@Highwater
class EarningsTest {
    @Test
    void everyTipCountsOnce(Cluster kafka) throws Exception {
        kafka.createTopic("tips", 1);
        kafka.createTopic("totals", 1);
        for (int tip = 1; tip <= 8; tip++) {
            kafka.send("tips", "rider-7", Integer.toString(tip));
        }
        try (var service = new Earnings(kafka.bootstrap())) {
            service.runThrough(7);
        }
        var totals = kafka.waitFor("totals", Expected.count(8));
        assertEquals("36", totals.get(totals.size() - 1).value());
    }
}
