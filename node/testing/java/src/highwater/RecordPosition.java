package highwater;

import java.util.Map;

/** Where a record is stored in its topic. */
public class RecordPosition {
    private final int partition;
    private final long offset;

    RecordPosition(Map<?, ?> fields) {
        this.partition = ((Number) fields.get("partition")).intValue();
        this.offset = ((Number) fields.get("offset")).longValue();
    }

    public int partition() {
        return partition;
    }

    public long offset() {
        return offset;
    }

    @Override
    public String toString() {
        return "partition " + partition + ", offset " + offset;
    }
}
