<?xml version="1.0" encoding="UTF-8"?>
<!-- Maven Central has Apicurio Registry only as a library. Quarkus makes a program of it, as Apicurio's own build does. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>ketcd</groupId>
  <artifactId>test-apicurio</artifactId>
  <version>1</version>
  <packaging>jar</packaging>
  <dependencyManagement><dependencies>
    <dependency>
      <groupId>io.apicurio</groupId><artifactId>apicurio-registry</artifactId><version>2.3.1.Final</version>
      <type>pom</type><scope>import</scope>
    </dependency>
  </dependencies></dependencyManagement>
  <dependencies>
    <dependency>
      <groupId>io.apicurio</groupId><artifactId>apicurio-registry-app</artifactId><version>2.3.1.Final</version>
      <exclusions>
        <exclusion><groupId>com.github.everit-org.json-schema</groupId><artifactId>*</artifactId></exclusion>
        <!-- NoDynamicSettings.java stands for this extension. -->
        <exclusion><groupId>io.apicurio</groupId><artifactId>apicurio-common-app-components-config-index</artifactId></exclusion>
      </exclusions>
    </dependency>
    <!-- This is the excluded library under the name that it has on Maven Central. -->
    <dependency><groupId>com.github.erosb</groupId><artifactId>everit-json-schema</artifactId><version>1.14.1</version></dependency>
  </dependencies>
  <build><plugins><plugin>
    <groupId>io.quarkus</groupId><artifactId>quarkus-maven-plugin</artifactId><version>2.7.6.Final</version>
  </plugin><plugin>
    <groupId>org.apache.maven.plugins</groupId><artifactId>maven-dependency-plugin</artifactId><version>3.8.1</version>
  </plugin></plugins></build>
</project>
