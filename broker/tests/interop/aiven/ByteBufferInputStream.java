package org.apache.kafka.common.utils;

/** Aiven's plug-in uses this class, which Kafka 4.4 has moved. */
public final class ByteBufferInputStream extends java.io.ByteArrayInputStream {
    public ByteBufferInputStream(java.nio.ByteBuffer buffer) {
        super(new byte[buffer.remaining()]);
        buffer.duplicate().get(buf);
    }
}
