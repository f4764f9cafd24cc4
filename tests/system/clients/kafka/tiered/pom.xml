<?xml version="1.0" encoding="UTF-8"?>
<!-- LocalTieredStorage keeps Kafka's remote tier in a folder. Its jar has a log4j2.yaml, so it must not be on the class path of the tools. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>ketcd</groupId>
  <artifactId>test-apache-kafka-tiered</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId><artifactId>kafka-storage</artifactId><version>4.3.1</version><classifier>test</classifier>
      <exclusions><exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion></exclusions>
    </dependency>
  </dependencies>
  <build><plugins><plugin>
    <groupId>org.apache.maven.plugins</groupId><artifactId>maven-dependency-plugin</artifactId><version>3.8.1</version>
  </plugin></plugins></build>
</project>
