package pgidempotency;

import static java.nio.file.StandardOpenOption.DELETE_ON_CLOSE;
import static java.nio.file.StandardOpenOption.READ;
import static java.nio.file.StandardOpenOption.WRITE;

import java.io.BufferedInputStream;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.Closeable;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.channels.Channels;
import java.nio.channels.FileChannel;
import java.nio.file.Files;

/** Keeps the body of a request for its handler: up to 1 MiB in memory, and otherwise in a file. */
final class Spool implements Closeable {
  static final int MAX_IN_MEMORY = 1 << 20;

  private final ByteArrayOutputStream memory = new ByteArrayOutputStream();
  private FileChannel file;
  private long length;

  /** Reads the whole body. An IOException is a fault of the disk, not of the client. */
  void fill(InputStream body, long limit) throws IOException, Refusal {
    OutputStream out = memory;
    byte[] buffer = new byte[8192];
    for (int count = read(body, buffer); count >= 0; count = read(body, buffer)) {
      length += count;
      if (length > limit) {
        throw Refusal.tooLong();
      }
      if (length > MAX_IN_MEMORY && file == null) {
        // On Unix this removes the name at once, so not even a killed process leaves the file.
        file =
            FileChannel.open(
                Files.createTempFile("pg-idempotency-", ".body"), READ, WRITE, DELETE_ON_CLOSE);
        out = Channels.newOutputStream(file);
        memory.writeTo(out);
      }
      out.write(buffer, 0, count);
    }
  }

  private static int read(InputStream body, byte[] buffer) throws Refusal {
    try {
      return body.read(buffer);
    } catch (IOException error) {
      throw Refusal.incomplete();
    }
  }

  long length() {
    return length;
  }

  /** Returns the body from its start. A stream from an earlier call must not be read any more. */
  InputStream open() throws IOException {
    if (file == null) {
      return new ByteArrayInputStream(memory.toByteArray());
    }
    return new BufferedInputStream(Channels.newInputStream(file.position(0)));
  }

  @Override
  public void close() throws IOException {
    if (file != null) {
      file.close();
    }
  }
}
