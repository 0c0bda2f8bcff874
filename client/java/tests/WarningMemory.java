package atomic;

import java.util.Map;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import pgidempotency.AtMostOnceFilter;

/** Lets scenarios that share a handler each get their warnings, without a slow restart. */
@RestController
class WarningMemory {
  @Autowired AtMostOnceFilter filter;

  @PostMapping("/forget_warnings")
  void forget() {
    ((Map<?, ?>) new DirectFieldAccessor(filter).getPropertyValue("log.warnedHandlers")).clear();
  }
}
