package pgidempotency;

import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.WriteListener;
import jakarta.servlet.http.HttpServletResponse;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.Writer;
import java.nio.charset.Charset;
import java.time.Duration;

/**
 * Collects the body of a response, so that it can be stored and a hang-up cannot stop the handler.
 * Once the body is released, each write passes on, also from a stream that the handler has kept.
 *
 * <p>The container's own stream or writer is taken when the handler asks for ours. So the container
 * chooses the charset, and refuses the other of the two, as it does without a key.
 */
final class HeldBody {
  private static final int MAX_LENGTH = 8 << 20;
  // Frameworks flush ordinary responses too. Only a body that keeps coming for longer is a stream.
  private static final Duration MAX_FLUSHING = Duration.ofSeconds(2);

  private final HttpServletResponse real;
  private final ByteArrayOutputStream bytes = new ByteArrayOutputStream();
  private final StringBuilder text = new StringBuilder();
  private HeldStream stream;
  private PrintWriter realWriter;
  private PrintWriter writer;
  private volatile boolean isReleased;
  private boolean isClosed;
  private int flushedLength;
  private long firstFlush;

  HeldBody(HttpServletResponse real) {
    this.real = real;
  }

  ServletOutputStream stream() throws IOException {
    ServletOutputStream realStream = real.getOutputStream();
    if (stream == null) {
      reset(); // after a forward, Jetty allows the stream although the writer was used
      stream = new HeldStream(realStream);
    }
    return stream;
  }

  PrintWriter writer() throws IOException {
    realWriter = real.getWriter();
    if (writer == null) {
      reset();
      writer =
          new PrintWriter(new HeldWriter()) {
            @Override
            public boolean checkError() { // which tells a stream that its client has gone
              return super.checkError() || (isReleased && realWriter.checkError());
            }
          };
    }
    return writer;
  }

  byte[] bytes() {
    return writer == null ? bytes.toByteArray() : text.toString().getBytes(charset());
  }

  /** Takes a replay or a problem. The handler has not run, or has been undone. */
  void replace(byte[] body) throws IOException {
    clear();
    stream();
    bytes.writeBytes(body);
  }

  private Charset charset() {
    return Charset.forName(real.getCharacterEncoding());
  }

  void clear() {
    bytes.reset();
    text.setLength(0);
    flushedLength = 0;
  }

  /** Also lets the handler choose between the stream and the writer again. */
  void reset() {
    clear();
    stream = null;
    writer = null;
    isClosed = false;
  }

  boolean isReleased() {
    return isReleased;
  }

  void release() throws IOException {
    isReleased = true;
    if (bytes.size() > 0) {
      bytes.writeTo(real.getOutputStream());
    }
    if (text.length() > 0) {
      real.getWriter().append(text);
    }
    clear();
  }

  void flush() throws IOException {
    if (!isReleased && length() > flushedLength) {
      if (flushedLength == 0) {
        firstFlush = System.nanoTime();
      }
      flushedLength = length();
      if (System.nanoTime() - firstFlush > MAX_FLUSHING.toNanos()) {
        release();
      }
    }
    if (isReleased) {
      real.flushBuffer();
    }
  }

  private int length() {
    return bytes.size() + text.length();
  }

  /** Whether a write of this length goes to the container, because it is too late to hold it. */
  private boolean passesOn(int length) throws IOException {
    if (!isReleased && !isClosed && length > MAX_LENGTH - length()) {
      release();
    }
    return isReleased;
  }

  private final class HeldStream extends ServletOutputStream {
    private final ServletOutputStream realStream;

    HeldStream(ServletOutputStream realStream) {
      this.realStream = realStream;
    }

    @Override
    public void write(int oneByte) throws IOException {
      write(new byte[] {(byte) oneByte}, 0, 1);
    }

    @Override
    public void write(byte[] more, int offset, int length) throws IOException {
      if (passesOn(length)) {
        realStream.write(more, offset, length);
      } else if (!isClosed) {
        bytes.write(more, offset, length);
      }
    }

    @Override
    public void flush() throws IOException {
      HeldBody.this.flush();
    }

    @Override
    public void close() throws IOException {
      isClosed = true;
      if (isReleased) {
        realStream.close();
      }
    }

    @Override
    public boolean isReady() {
      return !isReleased || realStream.isReady();
    }

    @Override
    public void setWriteListener(WriteListener listener) {
      realStream.setWriteListener(listener);
    }
  }

  private final class HeldWriter extends Writer {
    @Override
    public void write(char[] more, int offset, int length) throws IOException {
      if (passesOn(length)) {
        realWriter.write(more, offset, length);
      } else if (!isClosed) {
        text.append(more, offset, length);
      }
    }

    @Override
    public void flush() throws IOException {
      HeldBody.this.flush();
    }

    @Override
    public void close() {
      isClosed = true;
      if (isReleased) {
        realWriter.close();
      }
    }
  }
}
