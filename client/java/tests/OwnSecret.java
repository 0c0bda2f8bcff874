package shop;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Primary;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import pgidempotency.Options;
import pgidempotency.spring.IdempotencyProperties;

/** Sets the option secret from the property shop.secret, for boot_test.py. */
@Configuration
@RestController
class OwnSecret {
  private final ApplicationContext context;

  OwnSecret(ApplicationContext context) {
    this.context = context;
  }

  @Bean
  @Primary
  @ConditionalOnProperty("shop.secret")
  Options optionsWithSecret(@Value("${shop.secret}") String secret) {
    return new Options().secret(secret);
  }

  @PostMapping("/properties")
  String printSettings() {
    return context.getBean(IdempotencyProperties.class) + " " + context.getBean(Options.class);
  }
}
