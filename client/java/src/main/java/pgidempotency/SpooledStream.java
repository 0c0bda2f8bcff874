package pgidempotency;

import jakarta.servlet.ReadListener;
import jakarta.servlet.ServletInputStream;
import jakarta.servlet.ServletRequest;
import java.io.IOException;
import java.io.InputStream;

/** The handler's stream of a body that has arrived already. */
final class SpooledStream extends ServletInputStream {
  private final ServletRequest request;
  private final InputStream body;
  private long remaining;

  SpooledStream(ServletRequest request, Spool spool) throws IOException {
    this.request = request;
    body = spool.open();
    remaining = spool.length();
  }

  @Override
  public int read() throws IOException {
    int oneByte = body.read();
    remaining -= oneByte < 0 ? 0 : 1;
    return oneByte;
  }

  @Override
  public int read(byte[] buffer, int offset, int length) throws IOException {
    int count = body.read(buffer, offset, length);
    remaining -= Math.max(count, 0);
    return count;
  }

  @Override
  public int available() throws IOException {
    return body.available();
  }

  @Override
  public boolean isFinished() {
    return remaining == 0;
  }

  @Override
  public boolean isReady() {
    return true;
  }

  @Override
  public void setReadListener(ReadListener listener) {
    request.getAsyncContext().start(() -> deliverTo(listener));
  }

  private void deliverTo(ReadListener listener) {
    try {
      if (!isFinished()) {
        listener.onDataAvailable();
      }
      if (isFinished()) {
        listener.onAllDataRead();
      }
    } catch (IOException | RuntimeException error) {
      listener.onError(error);
    }
  }
}
