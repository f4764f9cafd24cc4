<?xml version="1.0" encoding="UTF-8"?>
<!-- Apicurio's POM files name more repositories. Everything is to come from Maven Central. -->
<settings>
  <mirrors>
    <mirror><id>central</id><mirrorOf>*</mirrorOf><url>https://repo.maven.apache.org/maven2</url></mirror>
  </mirrors>
</settings>
